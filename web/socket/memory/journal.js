// A bounded table that is stored as a log, so that each change costs constant time.
//
// The log is a row of segments. A start writes only to segments of its own, so it never changes
// what another user may yet claim (shelf.js). These rules hold:
//
// * The newest entry of an ID counts. The mark 0 deletes the ID.
// * A segment with `isFresh` voids all segments before it.
// * Beyond a limit, the oldest segment goes.

const SEGMENT_ENTRIES = 256
const SEGMENTS_MAX = 4096 // each start with a change begins one

export class Journal {
  /** @type {Set<Segment>} those that the storage lacks in their present form */
  unsaved = new Set()
  /** @type {Segment[]} those that the storage must delete */
  dropped = []
  /** @type {Segment[]} oldest first */
  #segments = []
  /** @type {Map<string, Segment>} where each ID has its newest entry */
  #index = new Map()
  #entries = 0
  #limit
  #onForget

  /**
   * @param {number} limit of entries
   * @param {(entries: [string, Mark][], atMs: number) => void} [onForget] gets those that the limit
   *   has pushed out, and a time by which they had been written
   */
  constructor(limit, onForget) {
    this.#limit = limit
    this.#onForget = onForget
  }

  /** @type {(id: string) => Mark | undefined} */
  get(id) {
    return this.#index.get(id)?.marks.get(id) || undefined
  }

  /** @param {string} id */
  isFromEarlierStart(id) {
    return this.#index.has(id) && !this.#index.get(id).isOurs
  }

  /** @type {(id: string, mark: Mark) => void} */
  set(id, mark) {
    const holder = this.#index.get(id)
    const segment = holder?.isOurs ? holder : this.#findOpenSegment()
    if (segment !== holder) this.#entries += 1
    segment.marks.set(id, mark)
    segment.atMs = Date.now()
    this.#index.set(id, segment)
    this.unsaved.add(segment)
    this.#trim()
  }

  /** @param {Segment} segment unless it has gone meanwhile */
  markUnsaved(segment) {
    if (!segment.isGone) this.unsaved.add(segment)
  }

  #findOpenSegment() {
    const last = this.#segments.at(-1)
    if (last?.isOurs && last.marks.size < SEGMENT_ENTRIES) return last
    this.#segments.push({ marks: new Map(), atMs: Date.now(), isOurs: true })
    return this.#segments.at(-1)
  }

  #trim() {
    while (this.#entries > this.#limit || this.#segments.length > SEGMENTS_MAX) {
      const oldest = this.#segments.shift()
      const forgotten = this.#listCurrent(oldest)
      for (const id of oldest.marks.keys()) {
        if (this.#index.get(id) === oldest) this.#index.delete(id)
      }
      this.#entries -= oldest.marks.size
      oldest.isGone = true
      this.unsaved.delete(oldest)
      if (oldest.key) this.dropped.push(oldest)
      if (forgotten.length > 0) this.#onForget?.(forgotten, oldest.atMs)
    }
  }

  /** @type {(segment: Segment) => [string, Mark][]} */
  #listCurrent(segment) {
    return [...segment.marks].filter(([id, mark]) => mark && this.#index.get(id) === segment)
  }

  /** @returns {StoredSegment[]} the entries that count, oldest first */
  list() {
    const all = this.#segments.map(each => ({ atMs: each.atMs, entries: this.#listCurrent(each) }))
    return all.filter(each => each.entries.length > 0)
  }

  /** @returns {Segment[]} those of this start */
  listOurs() {
    return this.#segments.filter(each => each.isOurs)
  }

  /** @param {Segment[]} segments they replace those of the earlier starts */
  setEarlier(segments) {
    this.#segments = [...segments, ...this.listOurs()]
    this.#entries = this.#segments.reduce((sum, each) => sum + each.marks.size, 0)
    this.#reindex()
    this.#trim()
  }

  /** Voids the entries of the earlier starts, also if they are loaded later. */
  voidEarlier() {
    const first = this.listOurs()[0] ?? this.#findOpenSegment()
    first.isFresh = true
    this.unsaved.add(first)
    this.#reindex()
  }

  #reindex() {
    this.#index.clear()
    for (const segment of this.#segments) {
      if (segment.isFresh) this.#index.clear()
      for (const id of segment.marks.keys()) this.#index.set(id, segment)
    }
  }
}

/** @type {(stored: StoredSegment) => Segment} a damaged one is empty, so its events come again */
export function readSegment(stored) {
  const entries = Array.isArray(stored?.entries) ? stored.entries.filter(Array.isArray) : []
  const marks = new Map(/** @type {[string, Mark][]} */ (entries))
  return { marks, atMs: Number(stored?.atMs) || 0, isFresh: stored?.isFresh }
}
