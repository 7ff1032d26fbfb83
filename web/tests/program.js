/** Makes one run of programs.js for tests/compat/test_finishing.py: program.js LIBRARY JSON */

import { writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Programs } from './programs.js'

const { Encryption, network } = await import(process.argv[2])
const { case: setting, run, name, url, state, count } = JSON.parse(process.argv[3])
const options = { clusterId: await Encryption.createClusterId('chat'), peers: url }
const say = facts => writeSync(1, `${JSON.stringify(facts)}\n`)

if (run.survives) process.on('uncaughtException', () => {})
const net = await network({ ...options, ...(run.state !== false && { state }) })

const stage = {
  count,
  writer: null,
  sleep,
  note: handled => say({ handled }),
  kill: () => process.kill(process.pid, 'SIGKILL'),

  exit() {
    console.error('cannot store')
    process.exit(1)
  },

  async join(number = 0, other = null) {
    const how = setting.ordered && !other ? { ordered: true } : {}
    if (setting.inbox) return net.inbox(await Encryption.createKeyPair(name), how)
    const sharedKey = await Encryption.createSharedKey(`${name} ${number}`)
    return (other ?? net).subcluster({ sharedKey, ...how })
  },

  async publish(events) {
    if (events) this.writer ??= await this.join(0, await network(options))
    for (let i = 0; i < events; i++) {
      await this.writer.emit('news', String(this.count++))
      await this.writer.flush()
    }
  }
}

const result = await new Programs(net, await stage.join(), run, stage).perform()
say({ result: result ?? null })
process.exit(0)
