// Tells for how long we have held an event, also if the device's clock was set back meanwhile.
//
// The peer's cache and the storage need times of `Date.now()`. So we note how far the clock had
// been set back when each time was taken. For a time of an earlier start, that counts as zero.
// So a step while the program is closed moves the deadlines of the waiting events. If an emit then
// seems to be in the future, an event with a ttl expires at once.

import { steadyMs } from './base.js'

const DOUBTFUL_MS = 1000 // a time that is further ahead precedes a step that we have not seen

/** @type {WeakMap<object, number>} */
const setBacksMs = new WeakMap()

/** @param {object} held a packet or an event that gets its time now */
export function startAge(held) {
  setBacksMs.set(held, steadyMs() - Date.now())
}

/** @type {(held: object, sinceMs: number) => number} `Infinity` if the age cannot be known */
export function measureAgeMs(held, sinceMs) {
  const ageMs = steadyMs() - (setBacksMs.get(held) ?? 0) - sinceMs
  return ageMs < -DOUBTFUL_MS ? Infinity : ageMs
}
