/**
 * Lets timers, sockets and rendering run during long work. Awaiting a resolved promise does not,
 * because microtasks come first. All networks share the thread, and so the turn.
 */

const TURN_MS = 10

// An application's tests may install fake timers later, which would never end a pause.
const { setImmediate, setTimeout } = globalThis

/** @type {number | undefined} */
let startedMs
/** @type {Promise<unknown> | null} */
let pause = null

/**
 * Uses no timer if it can, because a hidden page gets only one each second.
 * @param {() => void} task
 */
function queueTask(task) {
  if (setImmediate) return void setImmediate(task)
  if (!globalThis.MessageChannel) return void setTimeout(task)
  const { port1, port2 } = new MessageChannel()
  port1.onmessage = () => {
    port1.close()
    task()
  }
  port2.postMessage(null)
}

/** @param {() => void} task  which a page runs at once, because each datagram has its own task */
export const afterInput = task => (setImmediate ? void setImmediate(task) : task())

function endTurn() {
  startedMs = undefined
}

/** Returns a promise to await if the work has used up its turn, and otherwise null. */
export function yieldIfDue() {
  if (startedMs === undefined) {
    startedMs = performance.now()
    queueTask(endTurn)
  }
  if (performance.now() - startedMs < TURN_MS) return null
  pause ??= new Promise(resolve => queueTask(() => resolve(null))).then(() => (pause = null))
  return pause
}
