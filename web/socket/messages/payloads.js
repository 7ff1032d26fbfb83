// Makes what a program emits the thing that arrives.
//
// The peer sends any object as JSON, so a Blob, a Map or a promise would arrive as `{}`. It also
// cuts each number of a typed array to one byte. We send the bytes of a Blob or an array, and
// refuse the others.
//
// A Blob takes time to read. Later emits wait for it, so that all keep their order.

import { checkMessageSize } from './sent.js'

const BLOB_KINDS = ['Blob', 'File']
const WAITING_TTL_MS = 1000 // a message with a shorter ttl, such as a position, waits for nothing

/** @type {Promise<unknown> | undefined} the turn of the last emit that waits for a Blob */
let lastTurn

/** @type {Wrapper} for each `emit` */
export async function convertPayload(emit, name, value, options) {
  if (options?.meta) writeJson(options.meta)
  const isBlob = BLOB_KINDS.includes(nameKind(value))
  if (isBlob) checkMessageSize(value.size)
  const content = isBlob ? value : convertValue(value)
  const mayPass = !lastTurn || (options?.ttl > 0 && options.ttl < WAITING_TTL_MS)
  if (!isBlob && mayPass) return emit(name, content, options)

  const readContent = async () => (isBlob ? new Uint8Array(await value.arrayBuffer()) : content)
  const turn = awaitBlobs().then(readContent)
  const result = turn.then(payload => emit(name, payload, options))
  const ended = Promise.allSettled([turn]).then(() => {
    if (lastTurn === ended) lastTurn = undefined
  })
  lastTurn = ended
  return result
}

/** Resolves when the peer has got all emits so far. */
export async function awaitBlobs() {
  await lastTurn
}

/** @type {(value: any) => unknown} */
function convertValue(value) {
  const kind = nameKind(value)
  if (typeof value !== 'object' || kind === 'Uint8Array' || kind.endsWith('ArrayBuffer'))
    return value
  if (!ArrayBuffer.isView(value)) return writeJson(value)
  return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
}

/** @type {(value: unknown) => string} throws if it or a part of it would turn into `{}` */
function writeJson(value) {
  return JSON.stringify(value, (key, part) => {
    if (!isOpaque(part)) return part
    const kind = part.constructor?.name || nameKind(part)
    const advice =
      kind === 'Promise' ? 'Await it first.' : 'Emit plain data, a string, bytes or a Blob instead.'
    const where = key && ` in "${key}"`
    throw new TypeError(`The ${kind}${where} would arrive as {}. ${advice}`)
  })
}

/** @type {(part: any) => boolean} whether JSON shows nothing of an instance of a class */
function isOpaque(part) {
  const prototype = part && typeof part === 'object' && Object.getPrototypeOf(part)
  const isInstance = prototype && Object.getPrototypeOf(prototype) && !Array.isArray(part)
  if (!isInstance || part.length === 0 || Object.keys(part).length > 0) return false
  return JSON.stringify(part) === '{}'
}

/** @type {(value: unknown) => string} unlike `instanceof`, also for a value of another frame */
function nameKind(value) {
  return Object.prototype.toString.call(value).slice('[object '.length, -1)
}
