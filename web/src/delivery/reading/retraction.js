/**
 * Makes finished events unfinished again after close(); base/closers.js decides when.
 *
 * By then the state is released, and another process may have it. So this writes a new file among
 * those of the room, and the next join applies it.
 */

import { toBytes, toText } from '../../base/bytes.js'
import { ID_BYTES, readId } from '../../base/ids.js'
import { warnOnce } from '../../base/warn.js'
import { START, positionOf } from '../../wire/logwire.js'

const PREFIX = 'retracted-'

/** @typedef {import('../state/state.js').RoomState} RoomState */
/** @typedef {{cursor?: string, stragglers?: string[]}} Position  see log/bookmark.js */

export class Retraction {
  /** @type {[id: string, mark: number][]} */
  marks = [] // see suspects.js

  /** @param {RoomState} store  which is open, and in which the events are still unfinished */
  constructor(store) {
    this.room = store.id
    this.storage = store.state.storage
    this.position = store.get('cursor') ?? {}
  }

  /**
   * @param {bigint} id
   * @param {number} mark
   */
  add(id, mark) {
    this.marks.push([String(id), mark])
    return this
  }

  /** A state folder writes at once, so this works while the process exits. */
  save() {
    const { marks, position, room } = this
    const [[firstId]] = marks
    const bytes = toBytes(JSON.stringify({ position, marks }))
    this.storage.writeFiles([{ room, name: PREFIX + firstId, bytes }], false).catch(error => {
      warnOnce(`a listener failed after close(), but its event does not come again: ${error}`)
    })
  }
}

/**
 * Must precede the loading of the room's ledger and bookmark.
 * @param {RoomState} store
 * @param {import('./suspects.js').Suspects} suspects
 */
export function applyRetractions(store, suspects) {
  for (const [name, file] of store.files) {
    if (!name.startsWith(PREFIX)) continue
    const retraction = read(file)
    if (retraction) {
      removeIds(store, retraction.marks)
      rewind(store, retraction.position)
      suspects.restore(retraction.marks)
      store.state.saveNotes() // before the file goes
    }
    store.replace(name, null)
  }
}

/**
 * @param {Uint8Array} file
 * @returns {{position: Position, marks: Map<bigint, number>} | null}
 */
function read(file) {
  try {
    const { position, marks } = JSON.parse(toText(file))
    return { position, marks: new Map(marks.map(([id, mark]) => [BigInt(id), mark])) }
  } catch {
    warnOnce('a listener failed in an earlier run, but the note of its event is damaged: redo it')
    return null
  }
}

/**
 * @param {RoomState} store
 * @param {Map<bigint, number>} ids
 */
function removeIds(store, ids) {
  for (const [name, file] of store.files) {
    const isGeneration = Number.isInteger(Number(name))
    if (!isGeneration) continue
    const kept = new Uint8Array(file.length)
    let size = 0
    for (let at = 0; at + ID_BYTES <= file.length; at += ID_BYTES) {
      const id = file.subarray(at, at + ID_BYTES)
      if (ids.has(readId(id))) continue
      kept.set(id, size)
      size += ID_BYTES
    }
    store.files.set(name, kept.subarray(0, size))
    store.replace(name, kept.subarray(0, size))
  }
}

/**
 * @param {RoomState} store
 * @param {Position} earlier
 */
function rewind(store, earlier) {
  /** @type {Position} */
  const saved = store.get('cursor') ?? {}
  const isEarlier = positionOf(earlier.cursor || START) < positionOf(saved.cursor || START)
  const { cursor } = isEarlier ? earlier : saved
  const stragglers = new Set([...(earlier.stragglers ?? []), ...(saved.stragglers ?? [])])
  store.note('cursor', { ...saved, cursor, stragglers: [...stragglers] })
}
