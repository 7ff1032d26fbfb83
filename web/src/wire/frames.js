/** The byte stream of a tunnel to a gateway. srpnode/gateway/README.md describes the frames. */

import { concat, toText } from '../base/bytes.js'
import { isAddress } from './message.js'

export const TUNNEL_PROTOCOL = 'srp-tunnel-1'
export const KEEP_ALIVE_MS = 10_000 // the gateway ends a session after 30 s of silence
export const HEAD_BYTES = 6 // address and port in front of each datagram
const LENGTH_BYTES = 2
const REFUSAL = 0x21 // "!"

/** @param {Uint8Array} message  empty for a keep-alive */
export const frame = message =>
  concat(Uint8Array.of(message.length >> 8, message.length & 255), message)

/** @param {string} label  gets our endpoint of an earlier session back */
export const hello = label =>
  concat(new Uint8Array(HEAD_BYTES), new TextEncoder().encode(`+${label}`))

/**
 * Our endpoint and the server's nodes. null: a refusal, or another kind of server.
 * @param {Uint8Array} message  the first one from the gateway
 */
export function readGreeting(message) {
  try {
    const { address, port, natType, label, nodes } = JSON.parse(
      toText(message.subarray(HEAD_BYTES))
    )
    const mapping = { address, port, natType }
    const endpoints = nodes.map(([address, port]) => ({ address, port }))
    const isValid = [mapping, ...endpoints].every(
      at => isAddress(at.address) && Number.isInteger(at.port)
    )
    return isValid ? { mapping, label: String(label), nodes: endpoints } : null
  } catch {
    return null
  }
}

/** @param {Uint8Array} message  the first one from the gateway */
export const isRefusal = message => message[HEAD_BYTES] === REFUSAL

export class FrameReader {
  rest = new Uint8Array()

  /**
   * The messages that these bytes complete, without keep-alives.
   * @param {Uint8Array} data
   */
  read(data) {
    const messages = []
    let input = concat(this.rest, data)
    while (input.length >= LENGTH_BYTES) {
      const end = LENGTH_BYTES + ((input[0] << 8) | input[1])
      if (end > input.length) break
      if (end > LENGTH_BYTES + HEAD_BYTES) messages.push(input.slice(LENGTH_BYTES, end))
      input = input.subarray(end)
    }
    this.rest = input.slice()
    return messages
  }
}
