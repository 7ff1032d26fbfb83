/** The traces of the link to history, which tests/peer/test_link_policy.py checks too. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { Link } from '../src/delivery/log/link.js'
import { findPauseMs } from '../src/delivery/log/retries.js'

const { requests, traces } = JSON.parse(
  readFileSync(new URL('../../tests/policy/link.json', import.meta.url))
)

for (const [name, trace] of Object.entries(traces)) {
  if (trace.only === 'python') continue
  test(name, () => {
    const link = new Link(trace.had_history ?? null, () => trace.dice ?? 0)
    link.handle('listed', 0, trace.urls ?? ['a'])

    for (const step of trace.steps) {
      const [nowS, text, ...expected] = step.slice(0, 5)
      const [event, ...urls] = text.split(' ')
      let nowMs = 1000 * nowS
      link.handle(event, nowMs, urls)
      for (let count = 1; count < (step[5] ?? 1); count++) {
        nowMs = link.dueMs
        link.handle(event, nowMs, urls)
      }

      const found = [link.phase, link.history, Math.round(link.dueMs - nowMs) / 1000]
      assert.deepEqual(found.slice(0, expected.length), expected, `${step}: ${found}`)
    }
  })
}

for (const row of requests) {
  test(`a refused request has the shared pause: ${row}`, () => {
    const [code, retryS, size, ageS, pauseS] = row
    const error = { code, retryMs: retryS === null ? undefined : 1000 * retryS }

    assert.equal(findPauseMs({ error, size, sinceMs: 0 }, 1000 * ageS), 1000 * pauseS)
  })
}
