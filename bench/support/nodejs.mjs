/** One measurement of nodejs.py: nodejs.mjs queue|drain|transfers URL STATE COUNT */

import assert from 'node:assert/strict'
import process from 'node:process'
import { setTimeout } from 'node:timers/promises'
import { join } from '../../web/src/node.js'

const [part, url, state, count] = process.argv.slice(2)
const numbers = [...Array(Number(count)).keys()]

async function measure(name, work) {
  const before = process.cpuUsage()
  const result = await work()
  const { user, system } = process.cpuUsage(before)
  const peakMb = Math.round(process.resourceUsage().maxRSS / 1000)
  console.log(`${name}: ${((user + system) / 1e6).toFixed(2)} CPU s, peak ${peakMb} MB`)
  return result
}

const parts = {
  async queue(room) {
    for (const number of numbers) await room.queue('reading', { number, celsius: 21.5 })
    await measure('wait offline for 10 s', () => setTimeout(10_000))
  },
  async drain(room) {
    await room.flush({ timeoutMs: '1h' })
    const [last] = await room.latest('reading')
    assert.equal(last.data.number, numbers.at(-1))
    assert.equal(parseInt(last.cursor), numbers.length)
  },
  transfers: room =>
    Promise.all(numbers.map(async () => room.download(await room.upload(Uint8Array.of(1)))))
}

const room = await measure('start', () => join(url, 'bench', 'the secret of a bench', { state }))
room.onStatus(() => {})
await measure(`${part} ${count}`, () => parts[part](room))
await room.close()
