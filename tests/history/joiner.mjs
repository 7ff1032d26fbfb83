/** joiner.py for Node.js: joiner.mjs LIBRARY */

import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'

const { ClosedError, NotAcceptedError, StillQueuedError, join } = await import(process.argv[2])

const PAUSE_MS = 300
const WORK_MS = 5
const SEND_TIMEOUT_MS = 1000
const FAILS_EVERY = 13
const DOWN = new Error('the database is down')

const print = message => console.log(JSON.stringify(message))
const say = (event, ...facts) => print({ event, client: '', facts: ['one', ...facts] })
const reportProblem = error => error instanceof ClosedError || say('problem', error.stack)

class Joiner {
  calls = 0
  isWriting = true

  async start({ run, peers, state, skew_s: skewS }) {
    const realNow = Date.now
    Date.now = () => realNow() + 1000 * skewS
    this.room = await join(peers, 'chat', 'one', { public: true, state })
    this.writing = this.write(run).catch(reportProblem)
    this.read().catch(reportProblem)
  }

  async read() {
    for (;;) {
      try {
        return await this.room.consume('said', event => this.handle(event), { onGap: 'skip' })
      } catch (error) {
        if (error !== DOWN) throw error
      }
    }
  }

  async handle(event) {
    await sleep(WORK_MS)
    if (++this.calls % FAILS_EVERY === 0) throw DOWN
    say('handled', event.data.trim(), event.cursor)
  }

  async write(run) {
    for (let batch = 0; this.isWriting; batch++) {
      const [queued, sent] = [`${run} ${batch} 0`, `${run} ${batch} 1`]
      await this.room.queue('said', queued.padEnd(batch % 15 === 1 ? 70_000 : 1))
      say('queued', queued)
      try {
        await this.room.send('said', sent, { timeoutMs: SEND_TIMEOUT_MS })
        say('confirmed', sent)
      } catch (error) {
        if (error instanceof StillQueuedError) say('queued', sent)
        else if (error instanceof NotAcceptedError) say('refused', sent)
        else throw error
      }
      await sleep(PAUSE_MS)
    }
  }

  async finish() {
    this.isWriting = false
    await this.writing
    await this.room.flush({ timeoutMs: '1h' })
  }

  describe() {
    return this.room.status
  }

  close({ timeout_s: timeoutS }) {
    return this.room.close({ timeoutMs: 1000 * timeoutS })
  }
}

const joiner = new Joiner()
for await (const line of createInterface({ input: process.stdin })) {
  const { id, op, ...request } = JSON.parse(line)
  print({ id, result: (await joiner[op](request)) ?? null })
}
process.exit(0)
