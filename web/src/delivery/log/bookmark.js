/** How far a room's log has been read, and how far the application has received it. */

export class Bookmark {
  /** @type {Set<{cursor?: string}>} */
  holds = new Set() // oldest first

  /**
   * @param {string} roomId
   * @param {import('../state.js').State} state
   */
  constructor(roomId, state) {
    this.state = state
    this.key = `room/${roomId}/cursor`
    const saved = state.entries.get(this.key)
    /** @type {string | undefined} */
    this.cursor = saved?.cursor // of the last record read
    /** @type {number} */
    this.horizonMs = saved?.horizonMs ?? 0 // `latest` has left out the events before this time
  }

  /** The cursor up to which the application has every event. */
  get delivered() {
    const [oldest = this] = this.holds
    return oldest.cursor
  }

  /** Keeps the saved cursor from advancing until the returned function is called. */
  hold() {
    const hold = { cursor: this.cursor }
    this.holds.add(hold)
    return () => void (this.holds.delete(hold) && this.save())
  }

  /** @param {string | undefined} cursor */
  advance(cursor) {
    this.cursor = cursor
    this.save()
  }

  save() {
    const { delivered: cursor, horizonMs, key, state } = this
    if (cursor !== state.entries.get(key)?.cursor) state.note(key, { cursor, horizonMs })
  }
}
