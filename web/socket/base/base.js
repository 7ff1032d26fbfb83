// What all parts share.

import { Buffer } from 'socket:buffer'

export const TICK_MS = 1000
export const REMEMBERED_MEMBERS = 1024 // four times as many as the peer lists
export const FULL_PACKET_BYTES = 1400 // about, with its headers
export const TYPE_AT = 4 // in a datagram
export const PING = 1
export const PONG = 2
export const INTRO = 3
export const JOIN = 4
export const PUBLISH = 5
export const STREAM = 6
export const SYNC = 7

const warnings = new Set()
let latestMs = 0
let setBackMs = 0

/**
 * Returns a time for our own pauses, which never goes back. Unlike `performance.now()`, it advances
 * during a sleep on every system. The peer's times, such as `lastUpdate`, follow `Date.now()`.
 * @returns {number}
 */
export function steadyMs() {
  const wallMs = Date.now()
  setBackMs += Math.max(0, latestMs - wallMs)
  latestMs = wallMs
  return wallMs + setBackMs
}

/** @returns {boolean} */
export function isOnline() {
  return globalThis.navigator?.onLine !== false
}

/** @type {<T extends Endpoint>(list: T[], at: Endpoint) => T | undefined} */
export function findAt(list, { address, port }) {
  return list.find(each => each.address === address && each.port === port)
}

/** @type {(core: Core, fields: Decoded) => Uint8Array | undefined} the room's private key */
export function findRoomKey({ encryption }, { subclusterId }) {
  return encryption.keys[Buffer.from(subclusterId).toString('base64')]?.privateKey
}

/** @type {(ping: {message: any}) => boolean} for the fields of a ping */
export function isHeartbeat({ message }) {
  return Boolean(message.natType) && !message.isConnection
}

/** @type {(at: Endpoint) => string} */
export function endpointOf({ address, port }) {
  return `${address}:${port}`
}

/** @type {<T>(items: T[], size: number) => T[][]} the last part may be smaller */
export function splitInto(items, size) {
  const length = Math.ceil(items.length / size)
  return Array.from({ length }, (_, part) => items.slice(part * size, (part + 1) * size))
}

/**
 * Makes an item the newest of a map, and drops the oldest one if the map is over its limit.
 * @type {<K, V>(map: Map<K, V>, key: K, value: V, limit: number) => void}
 */
export function setNewest(map, key, value, limit) {
  map.delete(key)
  map.set(key, value)
  if (map.size > limit) map.delete(map.keys().next().value)
}

/**
 * Replaces a method. A call runs the first wrapper, which gets the next one before the arguments.
 * The last wrapper gets the method itself.
 * @type {<T>(owner: T, name: keyof T, ...wrappers: Wrapper[]) => void}
 */
export function wrap(owner, name, ...wrappers) {
  const method = /** @type {any} */ (owner[name])?.bind(owner)
  owner[name] = wrappers.reduceRight((next, wrapper) => wrapper.bind(null, next), method)
}

/**
 * Wraps a callback that the program may set or replace at any time.
 * @type {<T>(owner: T, name: keyof T, wrapper: Wrapper) => void}
 */
export function wrapCallback(owner, name, wrapper) {
  let wrapped
  const set = callback => (wrapped = callback && wrapper.bind(null, callback.bind(owner)))
  set(owner[name])
  Object.defineProperty(owner, name, { get: () => wrapped, set, configurable: true })
}

/** @type {(core: Core) => Promise<void>} */
export function waitOneTick(core) {
  return new Promise(resolve => core._setTimeout(resolve, TICK_MS))
}

/** @type {(core: Core, promise: Promise<unknown>, ms: number) => Promise<boolean>} if in time */
export function waitAtMost(core, promise, ms) {
  return new Promise(resolve => {
    const timer = core._setTimeout(() => resolve(false), ms)
    promise.then(() => {
      core._clearTimeout(timer)
      resolve(true)
    })
  })
}

/**
 * Runs the checks until the peer closes. One that returns a promise delays the others.
 * @type {(core: Core, checks: (() => unknown)[]) => Promise<void>}
 */
export async function runEachTick(core, checks) {
  for (; !core.closing; await waitOneTick(core)) {
    for (const check of checks) {
      try {
        await check()
      } catch (error) {
        warnOnce('a check of the servers failed, and will be repeated.', error)
      }
    }
  }
}

/** @type {(text: string, ...details: unknown[]) => void} */
export function warnOnce(text, ...details) {
  if (!warnings.has(text)) console.warn(`socket-relay.js: ${text}`, ...details)
  warnings.add(text)
}

/**
 * Fires `#error`. It is asynchronous, so that a listener that throws does not disturb the caller.
 * @type {(core: Core, text: string, fields: Record<string, unknown>) => Promise<void>}
 */
export async function reportError(core, text, fields) {
  warnOnce(text)
  core.onError(Object.assign(new Error(text), fields))
}
