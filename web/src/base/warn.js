/** Console warnings about problems that no caller is waiting to hear of. */

import { BoundedMap } from './limits.js'

const WARNINGS_MAX = 256

/** @type {Map<string, true>} */
const shown = new BoundedMap(WARNINGS_MAX)

/** @param {string} text */
export function warnOnce(text) {
  if (!shown.has(text)) console.warn(`srpnode: ${text}`)
  shown.set(text, true)
}
