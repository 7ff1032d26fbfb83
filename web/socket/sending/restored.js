// Keeps the datagrams of restored bulky events, so that their sender need not download them.
//
// A replay, or another window, hands the program such an event of its own too. A walk takes each
// packet from here when a server lists it (walk.js), which is often after its confirmation.
// These are the outbox's own datagrams, so they cost memory only from the confirmation on.

import { steadyMs } from '../base/base.js'

const RESTORED_KEPT_MS = 600_000 // after an event's end; an open room has had a walk by then

export class RestoredCopies {
  /** @type {Map<WaitingEvent, {datagrams: Map<string, Uint8Array>, endedMs?: number}>} */
  #events = new Map()

  /** @param {WaitingEvent} event */
  add(event) {
    const datagrams = this.#events.get(event)?.datagrams ?? new Map()
    for (const { id, data } of event.packets.values()) datagrams.set(id, data)
    this.#events.set(event, { datagrams })
  }

  /** @type {(ids: string[]) => Uint8Array[]} returns each datagram only once */
  take(ids) {
    const taken = []
    for (const { datagrams } of this.#events.values()) {
      for (const id of ids) {
        if (datagrams.has(id)) taken.push(datagrams.get(id))
        datagrams.delete(id)
      }
    }
    return taken
  }

  /** Runs once a tick. */
  expire() {
    for (const [event, kept] of this.#events) {
      if (event.packets.size === 0) kept.endedMs ??= steadyMs()
      if (steadyMs() > kept.endedMs + RESTORED_KEPT_MS) this.#events.delete(event)
    }
  }
}
