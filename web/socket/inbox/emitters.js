// Makes a room, a member and the peer behave as event emitters.
//
// A packet has only the hash of its event's name. Socket computes that hash in on() alone, so its
// other methods miss the handlers, and a handler is added a task after the call. We keep each
// handler under its name instead, so that all methods work at once, and learn the hashes
// afterwards. Those of one task's handlers become known together, so none of them misses a
// message that another one gets.

import { sha256 } from 'socket:network'
import { wrap } from '../base/base.js'

// Socket hashes no name that begins with `#`. An event may also be called `newListener`.
const KEY_PREFIX = '#event '
const ADDERS = ['on', 'addListener', 'prependListener']
const ONCE_ADDERS = ['once', 'prependOnceListener']
const OTHER_METHODS = [
  ...ONCE_ADDERS,
  'off',
  'removeListener',
  'removeAllListeners',
  'listeners',
  'rawListeners',
  'listenerCount'
]

/** @type {WeakMap<Bus, Map<string, string>>} the keys of an emitter's handlers, by hash */
const keysByHash = new WeakMap()
/** @type {WeakMap<Bus, ((hash: string) => void)[]>} by room */
const handlerWatchers = new WeakMap()
/** @type {WeakMap<Bus, WeakMap<Function, Set<string>>>} the keys that a handler takes on demand */
const onDemandKeys = new WeakMap()
/** @type {{emitter: Bus, room: Bus, key: string, hash?: string}[]} */
const unhashed = []
/** @type {Promise<void> | undefined} */
let hashing

/**
 * Tells of each further handler of a room or of its members, with the hash of its name.
 * @type {(room: Bus, onHandler: (hash: string) => void) => void}
 */
export function watchHandlers(room, onHandler) {
  if (!handlerWatchers.has(room)) {
    handlerWatchers.set(room, [])
    noteOnDemand(room)
    repairEmitter(room, room)
    wrap(room, '_emit', (fire, event, ...values) => {
      if (event === '#join') repairEmitter(values[0], room)
      return fire(event, ...values)
    })
  }
  handlerWatchers.get(room).push(onHandler)
}

/**
 * Call this after the module has added its listeners. The program cannot remove these, nor Socket's.
 * @param {Bus} peer
 */
export function repairPeersEmitter(peer) {
  const programs = new WeakSet()
  const noteListener = (add, key, listener) => {
    if (typeof listener === 'function') programs.add(listener)
    return add(key, listener)
  }
  const { prototype } = peer.constructor
  peer._on = prototype.addListener // Socket's way to its own listeners, which must pass us by
  for (const method of ADDERS) wrap(peer, method, noteListener)
  wrap(peer, 'removeAllListeners', (_removeAll, ...keys) => {
    for (const key of keys.length > 0 ? keys : prototype.eventNames.call(peer)) {
      for (const each of peer.rawListeners(key)) if (programs.has(each)) peer.off(key, each)
    }
    return peer
  })
  repairEmitter(peer)
}

/** @param {Bus} room its methods then take `{ onDemand: true }` after the handler */
function noteOnDemand(room) {
  const keys = new WeakMap()
  onDemandKeys.set(room, keys)
  const readOptions = (add, key, handler, options) => {
    const result = add(key, handler)
    if (!keys.has(handler)) keys.set(handler, new Set())
    if (options?.onDemand) keys.get(handler).add(key)
    else keys.get(handler).delete(key)
    return result
  }
  for (const method of [...ADDERS, ...ONCE_ADDERS]) wrap(room, method, readOptions)
}

/** @type {(emitter: Bus, room?: Bus) => void} */
function repairEmitter(emitter, room) {
  if (keysByHash.has(emitter)) return
  keysByHash.set(emitter, new Map())
  const noteKey = (add, key, ...rest) => {
    if (room && isEventKey(key)) {
      unhashed.push({ emitter, room, key })
      hashing ??= learnHashes()
    }
    return add(key, ...rest)
  }
  for (const method of ADDERS) wrap(emitter, method, useKey, noteKey)
  for (const method of OTHER_METHODS) wrap(emitter, method, useKey)
  wrap(emitter, 'eventNames', list => list().map(readName))
}

/** @type {Wrapper} one method may call another, so a key stays as it is */
function useKey(method, ...values) {
  const [name, ...rest] = values
  const isEvent = typeof name === 'string' && !name.startsWith('#')
  return isEvent ? method(KEY_PREFIX + name, ...rest) : method(...values)
}

/** @param {unknown} key */
function isEventKey(key) {
  return typeof key === 'string' && key.startsWith(KEY_PREFIX)
}

/** @param {string} key */
function readName(key) {
  return isEventKey(key) ? key.slice(KEY_PREFIX.length) : key
}

async function learnHashes() {
  for (const each of unhashed) each.hash = await sha256(readName(each.key)) // the list may grow
  hashing = undefined
  const learnt = unhashed.splice(0)
  for (const { emitter, key, hash } of learnt) keysByHash.get(emitter).set(hash, key)
  for (const emitter of new Set(learnt.map(each => each.emitter))) forgetUnusedKeys(emitter)
  for (const { room, hash } of learnt) {
    for (const onHandler of handlerWatchers.get(room)) onHandler(hash)
  }
}

/** @param {Bus} emitter */
function forgetUnusedKeys(emitter) {
  const keys = keysByHash.get(emitter)
  for (const [hash, key] of keys) if (emitter.listenerCount(key) === 0) keys.delete(hash)
}

/** @returns {Promise<void> | undefined} resolves when listHandlers() has all handlers so far */
export function awaitHandlers() {
  return hashing
}

/** @type {(emitter: Bus | undefined, hash: string) => Function[]} */
export function listHandlers(emitter, hash) {
  const key = keysByHash.get(emitter)?.get(hash)
  return key ? emitter.rawListeners(key) : []
}

/** @type {(room: Bus, hash: string) => boolean} whether an announcement would not do */
export function wantsBytes(room, hash) {
  const key = keysByHash.get(room).get(hash)
  const isOnDemand = handler => onDemandKeys.get(room).get(handler)?.has(key)
  const isOfMember = member => listHandlers(member, hash).length > 0
  return (
    (key && !room.listeners(key).every(isOnDemand)) || [...room.peers.values()].some(isOfMember)
  )
}

/** @type {(emitter: Bus) => string[]} of the names that have, or have had, a handler */
export function listHashes(emitter) {
  return [...(keysByHash.get(emitter)?.keys() ?? [])]
}
