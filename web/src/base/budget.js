/** Memory that the rooms of a client share. The largest user gives way first. */

const USERS_PER_CALL = 32 // that enforce() adds up, on average

/** @typedef {{bytes: number, shrink: () => boolean}} User  shrink() is false if nothing can go */

export class Budget {
  /** @type {Set<User>} */
  users = new Set()
  spareBytes = 0 // at the last count, less the growth reported since
  skipped = 0

  /**
   * @param {number} bytes
   * @param {() => void} shrunk
   */
  constructor(bytes = Infinity, shrunk = () => {}) {
    this.bytes = bytes
    this.shrunk = shrunk
  }

  /** @param {number} grownBytes  may be left out for a few bytes */
  enforce(grownBytes = 0) {
    this.spareBytes -= grownBytes
    if (this.spareBytes > 0 && ++this.skipped < this.users.size / USERS_PER_CALL) return
    this.skipped = 0
    for (;;) {
      let total = 0
      let largest
      for (const user of this.users) {
        total += user.bytes
        if (!largest || user.bytes > largest.bytes) largest = user
      }
      this.spareBytes = this.bytes - total
      if (total <= this.bytes || !largest.shrink()) return
      this.shrunk()
    }
  }
}
