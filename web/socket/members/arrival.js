// One arrival of a member in a room: `#join` fires once, when the member can receive messages.
//
// 1. The peer lists the member. We send it hellos at doubling intervals, until one is echoed.
// 2. `#join` fires at that echo, or before the member's first message. Other software sends no
//    echo, so it fires after ECHO_TICKS at the latest. By then the member has listed us too.
//
// A server also introduces a member in the rooms that it had before a restart. So one that sends
// hellos in other rooms must show itself in this room, or its arrival ends without any event.

const ECHO_TICKS = 3
const DOUBT_TICKS = 10

export class Arrival {
  /** @type {Map<Entry, Endpoint & {atMs: number}>} the last one of each, for members.js */
  introductions = new Map()
  hasShownItself = false // with a hello or a message in this room
  #fire
  #isHeard
  #ticks = 0
  #isEchoed = false
  #isInDoubt = false
  #hasFired = false

  /**
   * @param {(event: string) => void} fire calls the room's listeners
   * @param {() => boolean} isHeard whether the room has a listener for `#join`
   */
  constructor(fire, isHeard) {
    this.#fire = fire
    this.#isHeard = isHeard
  }

  get needsHello() {
    return !this.#isEchoed && Number.isInteger(Math.log2(this.#ticks))
  }

  get isMistaken() {
    return this.#isInDoubt && this.#ticks >= DOUBT_TICKS
  }

  /** @param {boolean} sendsHellos */
  tick(sendsHellos) {
    this.#ticks += 1
    this.#isInDoubt = sendsHellos && !this.hasShownItself && !this.#hasFired
    if (this.#isEchoed || (this.#ticks >= ECHO_TICKS && !this.#isInDoubt)) this.#announce()
  }

  noteEcho() {
    this.#isEchoed = true
    this.#announce()
  }

  /** @param {() => unknown} callHandlers of a message from the member */
  deliver(callHandlers) {
    this.#announce()
    return callHandlers()
  }

  end() {
    if (this.#isInDoubt && !this.#hasFired) return
    this.#announce()
    this.#fire('#leave')
  }

  /** A program may add its listener long after subcluster(), and no repeat would tell it. */
  #announce() {
    if (this.#hasFired || !this.#isHeard()) return
    this.#hasFired = true
    this.#fire('#join')
  }
}
