/** Programs for tests/history/test_javascript.py: deployed.js MODULE PROGRAM URL APPLICATION KEY STATE */

import { setTimeout as sleep } from 'node:timers/promises'

const [module, program, peers, application, key, state] = process.argv.slice(2)
const { Encryption, network } = await import(module)
const clusterId = await Encryption.createClusterId(application)
const net = await network({ clusterId, peers, state })
const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey(key) })
const print = message => console.log(String(message))

const programs = {
  /** Stores one event at a time, and gets SIGTERM after the tenth. */
  work() {
    let [lock, stored] = [Promise.resolve(), 0]
    const store = async message => {
      await sleep(2)
      print(message)
      if (++stored === 10) process.kill(process.pid, 'SIGTERM')
    }
    room.on('said', message => (lock = lock.then(() => store(message))))
    process.on('SIGTERM', () => net.close().then(() => process.exit(0)))
  },
  async rest() {
    room.on('said', print)
    await room.once('#synced')
    await net.close()
  },
  closeInCallback() {
    room.on('said', async message => {
      print(message)
      await sleep(2)
      await net.close(Infinity)
      process.exit(0)
    })
  },
  async closeInLoop() {
    for await (const message of room.events('said')) {
      print(message)
      await net.close(Infinity)
      process.exit(0)
    }
  },
  async exitAfterBreak() {
    for await (const message of room.events('said')) {
      print(message)
      break
    }
    process.exit(0)
  },
  async failInLoop() {
    try {
      for await (const message of room.events('said')) throw new Error(`cannot store ${message}`)
    } finally {
      await net.close()
    }
  }
}

await programs[program]()
