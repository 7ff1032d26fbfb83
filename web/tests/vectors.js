/**
 * Replays the vectors that the reference peer's own code made (tests/vectors), in Node.js and in
 * browsers.
 */

import { fromHex, toBytes, toHex } from '../src/base/bytes.js'
import { decode, encode, split } from '../src/wire/packet.js'
import { Encryption, Sealer, verify, verifyWhole } from '../src/wire/crypto.js'
import { decodeSummary, encodeSummary, summarize } from '../src/wire/summary.js'

/** Our names of the fields, and theirs in the vectors. */
const FIELDS = {
  clusterId: 'cluster_id',
  subclusterId: 'subcluster_id',
  previousId: 'previous_id',
  packetId: 'packet_id',
  nextId: 'next_id',
  usr1: 'usr1',
  usr2: 'usr2',
  usr3: 'usr3',
  usr4: 'usr4',
  message: 'message',
  sig: 'sig'
}
const NUMBERS = ['type', 'clock', 'hops', 'index', 'ttl']

function expect(actual, expected, what) {
  const [a, b] = [JSON.stringify(actual), JSON.stringify(expected)]
  if (a !== b) throw new Error(`${what}: ${a.slice(0, 300)} and not ${b.slice(0, 300)}`)
}

const pick = (names, from) => Object.fromEntries(names.map(name => [name, from[name]]))

function checkPacket(vector) {
  const packet = decode(fromHex(vector.hex))
  expect(pick(NUMBERS, packet), pick(NUMBERS, vector), 'numbers')
  for (const name in FIELDS) expect(toHex(packet[name]), vector[FIELDS[name]], name)
  const { json, ...fields } = packet
  if (vector.computed_id) delete fields.packetId
  expect(toHex(encode(fields)), vector.hex, 'encoded')
  if (json && vector.json) {
    for (const name in json) {
      expect(
        json[name],
        typeof json[name] === 'string' && /PeerId$|Hash$/.test(name)
          ? vector.json[name].toLowerCase()
          : vector.json[name],
        name
      )
    }
  }
}

function checkSplit(vector) {
  const packets = split(fromHex(vector.message), vector.ts)
  expect(packets.length, vector.packets.length, 'packets')
  packets.forEach((packet, i) => {
    const expected = vector.packets[i]
    const theirs = decode(fromHex(expected.hex))
    expect(toHex(encode({ ...theirs, json: undefined, ...packet })), expected.hex, `packet ${i}`)
  })
}

function checkSummaries(vector) {
  const ids = [...vector.ids].sort()
  for (const { prefix, hash, buckets, encoded } of vector.summaries) {
    const summary = summarize(ids, prefix)
    expect(summary, { prefix, hash, buckets }, `summary of ${prefix}`)
    expect(toHex(encodeSummary(summary)), encoded, 'encoded')
    expect(decodeSummary(fromHex(encoded)), summary, 'decoded')
  }
}

async function checkKeys(vector) {
  const { text } = vector
  expect(await Encryption.createId(text), vector.id, 'id')
  expect(toHex(await Encryption.createClusterId(text)), vector.cluster_id, 'cluster id')
  const sharedKey = await Encryption.createSharedKey(text)
  expect(toHex(sharedKey), vector.shared_key, 'shared key')
  for (const seed of [sharedKey, text]) {
    const { publicKey, privateKey } = await Encryption.createKeyPair(seed)
    expect([toHex(publicKey), toHex(privateKey)], [vector.public_key, vector.private_key], 'pair')
  }
}

async function checkSealed(vector) {
  const sealer = new Sealer(await Encryption.createKeyPair(fromHex(vector.shared_key)))
  const message = fromHex(vector.message)
  expect(toHex(sealer.open(fromHex(vector.sealed))), vector.message, 'opened')
  expect(verify(message, fromHex(vector.sig), fromHex(vector.user_public_key)), true, 'signature')
  const theirs = fromHex(vector.sealed)
  const named = [vector.cluster_id, vector.event_id].map(fromHex)
  const route = vector.route.match(/.{64}/g).map(fromHex)
  const statements = {
    event_sig: sealer.makeStatement(5, named, theirs),
    direct_sig: sealer.makeStatement(6, [...named, ...route], theirs)
  }
  for (const [name, statement] of Object.entries(statements)) {
    expect(
      verifyWhole(statement, fromHex(vector[name]), fromHex(vector.user_public_key)),
      true,
      name
    )
  }
  for (const sig of [vector.sig, vector.masked_sig]) {
    expect(toHex(sealer.unmask(fromHex(sig), theirs)), vector.sig, 'unmasked')
  }
  const sealed = sealer.seal(message)
  expect(toHex(sealer.open(sealed)), vector.message, 'sealed by us')
  sealed[sealed.length - 1] ^= 1
  expect(sealer.open(sealed), null, 'spoiled')
}

/** A datagram of a vector that only gives the text of its message. */
const framed = vector =>
  vector.hex === undefined
    ? encode({
        type: vector.type,
        ttl: 1000,
        packetId: Uint8Array.of(),
        message: toBytes(vector.text)
      })
    : fromHex(vector.hex)

function checkVerdict(vector) {
  // The one case in which the reference peer refuses what everybody else takes.
  const accepts = vector.reference || vector.difference === 'list'
  expect(decode(framed(vector)) !== null, accepts, 'verdict')
}

const CHECKS = {
  packets: checkPacket,
  splits: checkSplit,
  summaries: checkSummaries,
  keys: checkKeys,
  sealed: checkSealed,
  verdicts: checkVerdict
}

/**
 * @param {(name: string) => Promise<{vectors: any[]}>} load  reads a file of tests/vectors
 * @returns {Promise<{passed: number, failed: string[]}>}
 */
export async function checkVectors(load) {
  const result = { passed: 0, failed: [] }
  for (const [name, check] of Object.entries(CHECKS)) {
    for (const [i, vector] of (await load(name)).vectors.entries()) {
      try {
        await check(vector)
        result.passed++
      } catch (error) {
        result.failed.push(`${name} ${vector.name ?? i}: ${error.message}`)
      }
    }
  }
  return result
}
