/** Memory that the rooms of a client share. The largest user gives way first. */

/** @typedef {{bytes: number, shrink: () => boolean}} User  shrink() is false if nothing can go */

export class Budget {
  /** @type {Set<User>} */
  users = new Set()

  /**
   * @param {number} bytes
   * @param {() => void} shrunk
   */
  constructor(bytes = Infinity, shrunk = () => {}) {
    this.bytes = bytes
    this.shrunk = shrunk
  }

  enforce() {
    for (;;) {
      let [total, largest] = [0, undefined]
      for (const user of this.users) {
        total += user.bytes
        if (!largest || user.bytes > largest.bytes) largest = user
      }
      if (total <= this.bytes || !largest.shrink()) return
      this.shrunk()
    }
  }
}
