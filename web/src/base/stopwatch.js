/** Measures a duration across a suspend, during which the monotonic clock can stop. */

const UPTIME_STEP_MS = 1000 // some systems count only whole seconds

let readUptimeS = () => NaN // a page has only the wall clock

/** @param {() => number} read  seconds that include suspends, and that nobody sets */
export function useUptime(read) {
  readUptimeS = read
}

function readUptimeMs() {
  try {
    return 1000 * readUptimeS()
  } catch {
    return NaN // a sandbox can deny it
  }
}

/**
 * Returns the function that tells the milliseconds since this call. `jumpMs` is the further time
 * that only the wall clock shows: it was set, or a virtual machine was paused.
 * @param {import('./clock.js').Clock} clock
 */
export function startStopwatch(clock) {
  const start = { nowMs: clock.now(), wallMs: Date.now(), uptimeMs: readUptimeMs() }
  return () => {
    const wallMs = Date.now() - start.wallMs
    const uptimeMs = readUptimeMs() - start.uptimeMs
    const wasClockSet = Math.abs(wallMs - uptimeMs) > UPTIME_STEP_MS
    const ageMs = Math.max(clock.now() - start.nowMs, wasClockSet ? uptimeMs : wallMs)
    return { ageMs, jumpMs: Math.max(0, wallMs - ageMs) }
  }
}
