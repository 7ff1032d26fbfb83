/** Rooms without history. tests/peer/test_week.py checks the same vectors in Python. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { concat, fromHex, toHex } from '../src/base/bytes.js'
import { START } from '../src/core/cache.js'
import { Catchup } from '../src/core/catchup.js'
import { readTimedListing, writeRequest } from '../src/core/pages.js'
import { Place } from '../src/core/visits.js'
import { Withheld } from '../src/delivery/publishing/withheld.js'
import { Lineup } from '../src/delivery/reading/lineup.js'
import { Visit } from '../src/delivery/reading/visit.js'
import { Encryption } from '../src/wire/crypto.js'
import { decode, encode } from '../src/wire/packet.js'
import { Packer } from '../src/wire/packing.js'
import { Host, Internet, VirtualClock } from '../sim/internet.js'

const VECTORS = JSON.parse(readFileSync(new URL('../../tests/policy/visits.json', import.meta.url)))

for (const row of VECTORS.visits) {
  test(`times are saved as the vectors say: ${row.name}`, () => {
    const visit = new Visit(row.saved, () => {})
    for (const { reading, received, finished, now = 0, ...expected } of row.steps) {
      const [sinceS, readS, reachS, hasMore] = reading
      const missed = visit.noteReading({ sinceS, readS, reachS, hasMore }, received, now)
      visit.saveFinished(count => count <= finished)

      assert.deepEqual({ missed, saved: visit.saved, oldestTag: visit.oldestTagS }, expected)
    }
  })
}

for (const row of VECTORS.lineups) {
  test(`packets line up as the vectors say: ${row.name}`, () => {
    const lineup = new Lineup(assert.fail)
    const calls = {
      add: id => lineup.add(id, id),
      page: (ids, hasMore) => lineup.finishPage([...ids], hasMore),
      tick: () => lineup.tick()
    }
    for (const [call, ...values] of row.steps) {
      if (call === 'wait') lineup.wait(...values)
      else assert.equal(calls[call](...values).join(''), values.at(-1))
    }
  })
}

test('a full lineup lets its oldest packet go, and counts that', () => {
  let early = 0
  const lineup = new Lineup(() => (early += 1))
  lineup.wait(1)

  const left = Array.from({ length: 8194 }, (_, n) => lineup.add(String(n), n)).flat()

  assert.deepEqual([left, early, lineup.release().length], [[0, 1], 2, 8192])
})

for (const row of VECTORS.pages) {
  test(`pages are read as the vectors say: ${row.name}`, () => {
    const place = new Place(row.since)
    const { sinceS } = place
    const request = writeRequest({ token: START, cursor: START, wanted: [], cookie: 7, sinceS })
    const listing = readTimedListing(concat(new Uint8Array(18), fromHex(row.times)))

    const reading = place.finishPage({}, listing, true, 0)

    assert.equal(toHex(request.subarray(24)), `00000007${row.request}`)
    assert.deepEqual([reading.sinceS, reading.readS, reading.reachS], row.reading)
  })
}

test('an old event is verified only if it is from the time of the last visit or later', async () => {
  const keys = await Encryption.createKeyPair()
  const createPacker = timeMs =>
    new Packer(keys.publicKey, keys, keys, { time: () => timeMs, now: () => 0 })
  const sentS = 1_800_000_000
  const [packet] = createPacker(1000 * sentS).pack('said', 'old', { clock: 1 })
  const isVerified = oldestTagS => {
    const reader = Object.assign(createPacker(1000 * (sentS + 3 * 86_400)), { oldestTagS })
    return Boolean(reader.unpack(decode(encode(packet)), false)?.verified)
  }

  assert.deepEqual([sentS, sentS + 1, 0].map(isVerified), [true, false, false])
})

test('a walk with expired packets waits for a full listener while that takes events', () => {
  // The simulated nodes serve no expired packets, so this takes one step of a walk by itself.
  const core = { clock: { now: () => 0, after() {} }, program: { isBehind: () => false } }
  const catchup = new Catchup(core)
  const walk = { hasExpired: true, dueMs: 0 }
  const waitsAt = now => {
    catchup.waitForListeners('room', walk, now)
    return walk.dueMs > now
  }

  assert.equal(waitsAt(1000), false)
  core.program.isBehind = () => true
  assert.deepEqual([2000, 600_000].map(waitsAt), [true, true])
  core.program.countTaken = () => 1
  assert.deepEqual([602_000, 1_200_000, 1_203_000].map(waitsAt), [true, true, false])
})

test('withheld packets cost one list in 30 s, and are sent again if the node goes', () => {
  const internet = new Internet()
  let lists = 0
  let isUp = true
  const withheld = new Withheld(new VirtualClock(new Host(internet)), () => {
    lists += 1
    if (isUp) internet.after(40, () => withheld.noteResponse(false))
  })
  withheld.add('ab'.repeat(32))
  internet.run(120_000)
  lists = 0

  internet.run(120_000 + 3_600_000)
  assert.ok(lists >= 119 && lists <= 120, `${lists} lists`)
  assert.ok(withheld.isStalled)

  isUp = false
  internet.run(internet.nowMs + 35_000)
  assert.equal(withheld.sinceMs.size, 0)
})
