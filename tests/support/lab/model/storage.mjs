/** A device's `localStorage`, which all its windows share, and which outlasts them. */

const QUOTA_CHARACTERS = 5 * 2 ** 20 // as in WebKit

export class Storage {
  quota = QUOTA_CHARACTERS
  #items = new Map()
  #characters = 0

  get length() {
    return this.#items.size
  }

  key(index) {
    return [...this.#items.keys()][index] ?? null
  }

  getItem(key) {
    return this.#items.get(String(key)) ?? null
  }

  setItem(key, value) {
    const characters = this.#characters - this.#measure(key) + `${key}${value}`.length
    if (characters > this.quota) throw new DOMException('The quota is exceeded.', 'QuotaExceededError')
    this.#characters = characters
    this.#items.set(String(key), String(value))
  }

  removeItem(key) {
    this.#characters -= this.#measure(key)
    this.#items.delete(String(key))
  }

  clear() {
    this.#characters = 0
    this.#items.clear()
  }

  #measure(key) {
    return this.#items.has(String(key)) ? `${key}${this.getItem(key)}`.length : 0
  }
}
