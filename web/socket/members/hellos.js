// The hello, by which two members with this module agree that they have met in a room.
//
// It is a sealed direct message that poses as a fragment without a head, so no application sees it.
// Its text has these words:
//
// sender  the start of the sender's peer ID, so that nobody can replay it under another name
// id      random, and new whenever the sender begins to list the receiver; empty while it does not
// echo    the last `id` that the sender has got from the receiver, or empty
// asks    "1" if the receiver should respond. A response never asks.
// clock   the low 32 bits of the sender's time in ms (channel.js)
// signed  "1" if the sender signs all its messages, and so this hello.

import { Buffer } from 'socket:buffer'
import { findRoomKey, steadyMs } from '../base/base.js'
import { isSigned } from '../messages/signatures.js'

const HELLO_LABEL = 'srp/hello' // in `usr1`
const HELLO_INDEX = 1
const SENDER_DIGITS = 8

/** @type {(packet: Decoded) => boolean} */
export function isHello({ usr1 }) {
  return usr1?.length === HELLO_LABEL.length && String(usr1) === HELLO_LABEL
}

/**
 * Returns the fields for a partner's write().
 * @type {(core: Core, signing: Signing, hello: Hello) => object}
 */
export function writeHello(core, { key, sendsClear }, { id = '', echo = '', asks }) {
  const sender = core.peerId.slice(0, SENDER_DIGITS)
  const text = [sender, id, echo, Number(asks), steadyMs() >>> 0, Number(!sendsClear)].join(' ')
  const fields = { usr1: Buffer.from(HELLO_LABEL), usr2: key, message: Buffer.from(text) }
  return sendsClear ? fields : { ...fields, sig: Buffer.alloc(1) } // signatures.js replaces it
}

/** @type {Wrapper} */
export async function disguiseHello(split, ...message) {
  const packets = await split(...message)
  if (isHello(packets[0])) packets[0].index = HELLO_INDEX
  return packets
}

/** @type {(core: Core, packet: Decoded) => Hello | undefined} none unless a member has sealed it */
export function readHello(core, packet) {
  const { message, subclusterId, usr4 } = packet
  try {
    const opened = core.encryption.open(message, subclusterId.toString('base64'))
    const text = Buffer.from(opened).toString() // rc.8 returns a plain Uint8Array
    const [sender, id, echo, asks, clock, signed] = text.split(' ')
    const isOwnName = usr4.toString('hex').slice(0, SENDER_DIGITS) === sender.toLowerCase()
    const signs = signed === '1'
    if (!isOwnName || !signed) return undefined
    if (signs && !isSigned(findRoomKey(core, packet), packet)) return undefined
    return { id, echo, asks: asks === '1', clockMs: Number(clock), signs }
  } catch {
    return undefined
  }
}
