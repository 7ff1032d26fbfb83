/** Our edits of an earlier visit that cannot be applied, because what they build on is gone. */

import { DeliveryError } from 'srpnode'
import * as Y from 'yjs'

export class Stranded {
  /** @type {Map<number, number>} */
  ends = new Map() // the clock that each client ID has reached in those edits

  /** @param {Y.Doc} doc */
  constructor(doc) {
    this.doc = doc
  }

  /** @param {Uint8Array} update  of ours, which the document has just received */
  note(update) {
    if (!this.doc.store.pendingStructs) return
    for (const [client, clock] of Y.parseUpdateMeta(update).to) {
      this.ends.set(client, Math.max(clock, this.ends.get(client) ?? 0))
    }
  }

  get exist() {
    return [...this.ends].some(([client, clock]) => Y.getState(this.doc.store, client) < clock)
  }

  /** Throws DeliveryError if there are any. */
  check() {
    if (!this.exist) return
    throw new DeliveryError(
      'edits of an earlier visit were not saved, because the text that they build on has ' +
        'expired or was refused: open the document where a copy of it exists, or start anew'
    )
  }

  /** The user has started anew. Yjs still applies the edits if their base returns. */
  forget() {
    this.ends.clear()
  }
}
