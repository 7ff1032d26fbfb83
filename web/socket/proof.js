// Proves the access token to a server.

import { Buffer } from 'socket:buffer'
import { Packet, sha256 } from 'socket:network'

export async function addProof(pong, entry, { claims, key }) {
  const { pingId, requesterPeerId, responderPeerId } = pong.message
  const ids = Buffer.from(requesterPeerId + responderPeerId, 'hex')
  const context = [Buffer.from(`srp-access1${pingId}`), ids]
  // The next owner of the address must not be able to pass the proof on to another server.
  if (!entry.isShippedId(requesterPeerId)) {
    const mappedAddress = [...Array(10).fill(0), 0xff, 0xff, ...entry.address.split('.')]
    pong.usr3 = Buffer.from([...mappedAddress, entry.port >> 8, entry.port & 0xff].map(Number))
    context.push(pong.usr3)
  }
  return Packet.encode({ ...pong, sig: Buffer.from(claims), usr1: await hmac(key, context) })
}

/** HMAC-SHA-256 of RFC 2104, for a key of at most one block. */
async function hmac(key, parts) {
  const pad = byte => Buffer.from(Array.from({ length: 64 }, (_, at) => (key[at] ?? 0) ^ byte))
  const hash = async (...all) => Buffer.from(await sha256(Buffer.concat(all), { bytes: true }))
  return hash(pad(0x5c), await hash(pad(0x36), ...parts))
}
