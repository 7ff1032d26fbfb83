/** The vectors for when an event is finished, which tests/peer/test_finishing.py checks too. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { Closers } from '../src/base/closers.js'
import { positionOf } from '../src/wire/logwire.js'
import { Encryption } from '../src/wire/crypto.js'
import { DatabaseError, Programs, parseNumbers } from './programs.js'
import { Lab, memoryDisk } from './rooms.js'
import { Service } from './scripted.js'

const { cases } = JSON.parse(
  readFileSync(new URL('../../tests/policy/finishing.json', import.meta.url))
)
const owner = await Encryption.createKeyPair('owner')
const realSetTimeout = setTimeout

class ErasingService extends Service {
  floor = 0

  hello() {
    return { ...super.hello(), owners: true }
  }

  erase({ cursor }) {
    this.floor = Math.max(this.floor, positionOf(cursor))
    return {}
  }

  read(request) {
    const isErased = positionOf(request.after) < this.floor
    return super.read({ ...request, limit: 256, ...(isErased && { after: `${this.floor}-0` }) })
  }
}

/** Plays the process of each run in virtual time, with what node.js does at its exit. */
class Stage {
  lab = new Lab()
  service = new ErasingService(this.lab)
  disk = memoryDisk()
  count = 0

  constructor(setting) {
    this.setting = setting
  }

  async join(properties, keys) {
    const { inbox, memory_bytes: memoryBytes } = this.setting
    const joining = inbox ? {} : properties.joining
    const all = { ...properties, joining, isDeaf: true }
    const host = await this.service.join(all, memoryBytes && { memoryBytes })
    if (!inbox) return host
    host.room.leave()
    host.room = await host.net.inbox(keys, properties.joining)
    return host
  }

  async publish(count) {
    this.writer ??= (await this.join({}, owner.publicKey)).room
    for (const end = this.count + count; this.count < end; this.count++) {
      const isOdd = parseNumbers(this.setting.odd).includes(this.count)
      await this.writer.emit(isOdd ? 'odd' : 'news', String(this.count).padEnd(this.setting.size))
    }
    await this.writer.flush()
  }

  /** Returns the outcome in the terms of the vectors. */
  async perform(run) {
    const { lab } = this
    await lab.wait(this.publish(run.publishes ?? 0))
    const disk = run.state === false ? undefined : this.disk
    const host = await this.join({ disk, joining: { ordered: this.setting.ordered } }, owner)
    const { jobs, state } = host.net
    const handled = []
    let outcome = null
    const end = (crashes, result = null, isKill = false) => {
      if (outcome) return
      if (!isKill) jobs.noteExit(Number(crashes))
      state.saveNotes()
      if (disk) this.disk = disk.copy()
      outcome = { crashes, result, handled: handled.toSorted((a, b) => a - b) }
      host.crash()
    }
    const fail = error => {
      if (!(error instanceof DatabaseError)) assert.fail(error)
      jobs.closers.noteUncaughtError()
      end(true)
    }
    this.uncaught = error => run.survives || fail(error)
    jobs.closers = new Closers()
    jobs.awaitCrash = () => {}
    const programs = new Programs(host.net, host.room, run, {
      note: number => handled.push(number),
      sleep: ms => new Promise(resolve => lab.after(ms, () => outcome || resolve())),
      publish: count => this.publish(count),
      exit: () => new Promise(() => end(true)),
      kill: () => new Promise(() => end(true, null, true))
    })
    programs.perform().then(result => end(false, result), fail)
    await lab.expect(() => outcome, 1000 * (run.within_s ?? 100))
    return outcome
  }

  /** A callback's error is thrown from a timer without a delay. */
  setTimeout = (work, ms) => {
    if (ms !== undefined) return realSetTimeout(work, ms).unref()
    this.lab.after(0, () => {
      try {
        work()
      } catch (error) {
        this.uncaught(error)
      }
    })
  }
}

/** The missing warnings, and the unexpected ones. */
function compareWarnings({ crashes, warns = [] }, lines) {
  const missing = warns.filter(each => !lines.some(line => line.match(each)))
  const allowed = [...warns, 'callback.* failed'].join('|')
  return [missing, lines.filter(line => !crashes && !line.match(allowed))]
}

for (const [name, setting] of Object.entries(cases)) {
  test(name, async t => {
    const stage = new Stage(setting)
    const lines = []
    t.mock.method(console, 'warn', line => lines.push(line))
    t.mock.method(globalThis, 'setTimeout', stage.setTimeout)
    await stage.lab.wait(stage.publish(setting.events))

    for (const run of setting.runs.flatMap(each => Array(each.times ?? 1).fill(each))) {
      const { crashes = false, result = null } = run
      lines.length = 0

      const outcome = await stage.perform(run)

      assert.deepEqual(
        [outcome, run],
        [{ crashes, result, handled: parseNumbers(run.handled) }, run]
      )
      assert.deepEqual([compareWarnings(run, lines), run], [[[], []], run])
    }
  })
}
