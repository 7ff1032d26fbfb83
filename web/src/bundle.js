/**
 * Signed applications: how an author publishes one into a cluster, and how others find and check it.
 *
 * An application is a few events. One has the manifest, which the author signs: name, version and
 * the SHA-256 of each file. It goes to a subcluster that everybody knows. Each file is an event in a
 * subcluster whose key is the hash of the manifest, so only those who want the files open them.
 */

import { blake2b } from '@noble/hashes/blake2.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { concat, fromHex, toBytes, toHex, toText } from './base/bytes.js'
import { startTimer } from './base/clock.js'
import { warnOnce } from './base/warn.js'
import { BundleError, SilentError } from './base/errors.js'
import { Emitter } from './base/events.js'
import { BoundedMap } from './base/limits.js'
import { TTL_MS } from './wire/packet.js'
import { milliseconds } from './base/parse.js'
import { Encryption, checkLength, sign, verify } from './wire/crypto.js'

const SIGNATURE_BYTES = 64 // sign() signs what follows them
const MANIFEST_BYTES_MAX = 20_000
const FILES_MAX = 100
const BUNDLE_BYTES_MAX = 4_000_000
const TOO_LARGE = `an application has at most ${BUNDLE_BYTES_MAX} bytes: make its files smaller`
const KNOWN_MAX = 500 // applications
const FRESH_MS = 0.4 * TTL_MS // peers forget events after TTL_MS
const TURN_MS = 600_000
const FIND_MS = 20_000

// ASCII only: two names that look alike are the same.
const NAME = /^[A-Za-z0-9](?:[A-Za-z0-9 -]{0,38}[A-Za-z0-9])?$/
const PATH = /^(?=.{1,100}$)[\w-][\w.-]*(?:\/[\w-][\w.-]*)*$/
const HEX = /^[0-9a-f]{64}$/

/**
 * What an author has signed.
 * @typedef {object} Manifest
 * @property {string} name
 * @property {number} version  1 and up
 * @property {string} author  Ed25519 key, hex
 * @property {Map<string, string>} files  SHA-256 by path, both as text
 * @property {string} id  of the application, hex: the same for all versions of one author
 * @property {Uint8Array} signed  the signature and the text: readManifest() reads it
 */

/** @typedef {Map<string, Uint8Array>} Files  by path. index.html is the page that starts */

/**
 * Signs an application.
 * @param {{name: string, version: number, files: Files}} application
 * @param {import('./wire/crypto.js').KeyPair} keys  the author's. Sign nothing else with them
 */
export function signManifest({ name, version, files }, keys) {
  const hashes = Object.fromEntries([...files].map(([path, bytes]) => [path, toHex(sha256(bytes))]))
  const text = JSON.stringify({ name, version, author: toHex(keys.publicKey), files: hashes })
  const signed = concat(new Uint8Array(SIGNATURE_BYTES), toBytes(text))
  signed.set(sign(signed, keys.privateKey))
  const manifest = readManifest(signed)
  checkFiles(manifest, files)
  return manifest
}

/**
 * Reads what signManifest() made. Throws BundleError.
 * @param {Uint8Array} signed
 * @returns {Manifest}
 */
export function readManifest(signed) {
  const { name, version, author, files } = parse(signed)
  if (!isText(name, NAME))
    throw new BundleError('name must have 1 to 40 ASCII letters, digits, inner spaces or hyphens')
  if (!(Number.isSafeInteger(version) && version > 0)) {
    throw new BundleError('version must be an integer of at least 1')
  }
  if (!files.has('index.html') || files.size > FILES_MAX) {
    throw new BundleError(`files must include index.html, and at most ${FILES_MAX - 1} others`)
  }
  for (const [path, hash] of files) {
    if (!isText(path, PATH) || !isText(hash, HEX))
      throw new BundleError(`${path} must be a relative path of letters, digits, _, - and dots`)
  }
  const signature = signed.subarray(0, SIGNATURE_BYTES)
  if (!isText(author, HEX) || !verify(signed, signature, fromHex(author))) {
    throw new BundleError("the manifest's signature does not match its author: sign it again")
  }
  const id = toHex(sha256(concat(fromHex(author), toBytes(name))))
  return { name, version, author, files, id, signed: Uint8Array.from(signed) }
}

// test() alone takes a list with one text for that text.
const isText = (value, pattern) => typeof value === 'string' && pattern.test(value)

/** @param {Uint8Array} signed */
function parse(signed) {
  if (signed.length > MANIFEST_BYTES_MAX)
    throw new BundleError('the manifest is too large: use fewer files or shorter paths')
  try {
    const { files, ...fields } = JSON.parse(toText(signed.subarray(SIGNATURE_BYTES)))
    return { ...fields, files: new Map(Object.entries(files)) }
  } catch {
    throw new BundleError('the manifest is malformed: pass the `signed` bytes of signManifest()')
  }
}

/**
 * Throws BundleError unless these are exactly the files that the author has signed.
 * @param {Manifest} manifest
 * @param {Files} files
 */
export function checkFiles(manifest, files) {
  const isComplete =
    files.size === manifest.files.size &&
    [...files].every(([path, bytes]) => toHex(sha256(bytes)) === manifest.files.get(path))
  if (!isComplete)
    throw new BundleError('the files differ from the manifest: sign it again after a change')
  if ([...files.values()].reduce((size, { length }) => size + length, 0) > BUNDLE_BYTES_MAX) {
    throw new BundleError(TOO_LARGE)
  }
}

/**
 * Throws BundleError unless a manifest may take the place of another one of that name.
 * @param {Manifest} installed
 * @param {Manifest} offered
 */
export function checkUpdate(installed, offered) {
  if (offered.author !== installed.author) {
    throw new BundleError(`another author has signed this ${offered.name}: remove yours first`)
  }
  if (offered.version <= installed.version) {
    throw new BundleError(
      `version ${offered.version} is no update: it must be above the installed ${installed.version}`
    )
  }
}

/**
 * The key of a subcluster that an application asks for. No other application gets the same one,
 * whatever it asks for.
 * @param {Manifest} manifest
 * @param {Uint8Array} clusterId
 * @param {Uint8Array} sharedKey
 */
export function scopeKey({ id }, clusterId, sharedKey) {
  checkLength(clusterId, 32, 'clusterId')
  checkLength(sharedKey, 32, 'sharedKey')
  return blake2b(concat(fromHex(id), clusterId, sharedKey), { dkLen: 32 })
}

/** The applications of a cluster. Its event #application has the manifest of a new or newer one. */
export class Catalog extends Emitter {
  /**
   * @param {import('./network.js').Network} network
   * @param {import('./subcluster.js').Subcluster} list
   */
  constructor(network, list) {
    super()
    this.network = network
    this.list = list
    /** @type {Map<string, Manifest>} */
    this.known = new BoundedMap(KNOWN_MAX) // the newest of each, by id
    /** @type {Map<string, Uint8Array>} */
    this.emitted = new BoundedMap(KNOWN_MAX) // its last packet, by id
    list.on('application', message => this.hear(message))
  }

  /** @param {import('./base/events.js').Message} message */
  hear(message) {
    const manifest = readIfValid(message)
    if (!manifest) return
    const { id, version } = manifest
    const known = this.known.get(id)?.version
    if (known > version) return
    if (this.isKept(message.packetId)) this.emitted.set(id, message.packetId)
    if (known === version) return
    this.known.set(id, manifest)
    this.handOut('#application', manifest)
  }

  /**
   * Whether an event stays in the cluster for some hours.
   * @param {import('./base/events.js').Message} message
   */
  isFresh({ sentMs, keptMs }) {
    const ageMs = this.network.clock.time() - sentMs
    return ageMs > -TURN_MS && ageMs < FRESH_MS && keptMs > TTL_MS - FRESH_MS
  }

  /**
   * Whether our cache, like those of others, keeps a packet for some hours.
   * @param {Uint8Array | undefined} packetId
   */
  isKept(packetId) {
    const { cache, clock } = this.network.core
    const copies = (packetId && cache.byId.get(toHex(packetId))) ?? []
    return copies.some(({ expiresMs }) => expiresMs - clock.now() > TTL_MS - FRESH_MS)
  }

  /**
   * Publishes an application. Peers keep it for six hours.
   * @param {Manifest} manifest
   * @param {Files} files
   */
  async publish(manifest, files) {
    checkFiles(manifest, files)
    await this.emitFiles(manifest, files)
    await this.announce(manifest)
  }

  /** @param {Manifest} manifest */
  async announce({ id, signed }) {
    const [packetId] = await this.list.emit('application', signed)
    this.emitted.set(id, packetId)
  }

  /**
   * @param {Manifest} manifest
   * @param {Files} files  all, or those that the cluster lacks
   */
  async emitFiles(manifest, files) {
    const share = (await this.joinFiles(manifest)).share() // find() may use the room meanwhile
    try {
      for (const bytes of files.values()) await share.room.emit('file', bytes)
    } finally {
      share.leave()
    }
  }

  /**
   * Publishes an application again whenever the cluster is about to forget it, as long as this peer
   * runs and knows no newer version.
   * @param {Manifest} manifest
   * @param {Files} files
   */
  async keepPublished(manifest, files) {
    if (this.known.get(manifest.id)?.version > manifest.version) return
    let pauseMs = FRESH_MS
    await this.renew(manifest, files).catch(error => {
      if (!this.network.isClosed) warnOnce(`publishing an application failed, retrying: ${error}`)
      pauseMs = TURN_MS
    })
    this.network.clock.after(pauseMs, () => this.keepPublished(manifest, files))
  }

  /**
   * Publishes what the cluster forgets soon of an application.
   * @param {Manifest} manifest
   * @param {Files} files
   */
  async renew(manifest, files) {
    const { clock } = this.network
    // After ten minutes the caches of this page are complete. Then not all peers look at once.
    const waitMs = TURN_MS * (1 + Math.random())
    await new Promise(resolve => clock.after(waitMs, () => resolve(null)))
    const fresh = await this.find(manifest, FIND_MS, file => this.isFresh(file))
    const old = [...files].filter(([path]) => !fresh.has(manifest.files.get(path)))
    if (old.length) await this.emitFiles(manifest, new Map(old))
    if (!this.isKept(this.emitted.get(manifest.id))) await this.announce(manifest)
  }

  /**
   * Gets the files of an application from whoever has them. Throws SilentError, BundleError.
   * @param {Manifest} manifest
   * @param {number | string} [timeoutMs]
   * @returns {Promise<Files>}
   */
  async fetch(manifest, timeoutMs = 60_000) {
    const found = await this.find(manifest, milliseconds(timeoutMs, 'timeoutMs'))
    const count = new Set(manifest.files.values()).size
    if (found.size < count) {
      const lacking = `${count - found.size} of ${count} files of ${manifest.name}`
      throw new SilentError(`${lacking} did not arrive: try again when more peers are online`)
    }
    const files = new Map([...manifest.files].map(([path, hash]) => [path, found.get(hash)]))
    checkFiles(manifest, files)
    return files
  }

  /**
   * The files that come in time, by hash.
   * @param {Manifest} manifest
   * @param {number} timeoutMs
   * @param {(message: import('./base/events.js').Message) => boolean} [counts]
   */
  async find(manifest, timeoutMs, counts = () => true) {
    const share = (await this.joinFiles(manifest)).share()
    const wanted = new Set(manifest.files.values())
    return collect(share, wanted, timeoutMs, counts).finally(() => share.leave())
  }

  /**
   * Joins the subcluster with the files of a manifest.
   * @param {Manifest} manifest
   */
  joinFiles({ signed }) {
    return this.network.subcluster({ sharedKey: blake2b(signed, { dkLen: 32 }), replay: true })
  }
}

/**
 * The files with these hashes that come in time. Throws BundleError if they are too large.
 * @param {import('./share.js').Share} share  of their room
 * @param {Set<string>} wanted
 * @param {number} timeoutMs
 * @param {(message: import('./base/events.js').Message) => boolean} counts
 * @returns {Promise<Map<string, Uint8Array>>}  by hash
 */
function collect(share, wanted, timeoutMs, counts) {
  /** @type {Map<string, Uint8Array>} */
  const found = new Map()
  let size = 0
  const { promise, resolve, reject } = Promise.withResolvers()
  share.on('file', message => {
    const hash = toHex(sha256(message))
    if (!wanted.has(hash) || found.has(hash) || !counts(message)) return
    found.set(hash, Uint8Array.from(message))
    size += message.length
    if (size > BUNDLE_BYTES_MAX) reject(new BundleError(TOO_LARGE))
    if (found.size === wanted.size) resolve(found)
  })
  return promise.finally(startTimer(timeoutMs, () => resolve(found)))
}

/** @param {Uint8Array} signed */
function readIfValid(signed) {
  try {
    return readManifest(signed)
  } catch (error) {
    if (error instanceof BundleError) return null
    throw error
  }
}

/**
 * Looks for the applications of a network's cluster.
 * @param {import('./network.js').Network} network
 */
export async function openCatalog(network) {
  const sharedKey = await Encryption.createSharedKey('applications')
  return new Catalog(network, await network.subcluster({ sharedKey, replay: true }))
}
