/** A reader for aging.py: aging.mjs MODULE URL APPLICATION STATE STEP COUNT [EVENTS] */

const [module, peers, application, state, step, ...numbers] = process.argv.slice(2)
const [count, events] = numbers.map(Number)
const { Encryption, network } = await import(module)
const clusterId = await Encryption.createClusterId(application)
const net = await network({ clusterId, peers, state })

async function join(number) {
  const sharedKey = await Encryption.createSharedKey(`room ${number}`)
  return { sharedKey, room: await net.subcluster({ sharedKey }) }
}

const steps = {
  /** Joins a room, keeps none of its events, and stays. */
  async read(number) {
    const { room } = await join(number)
    let heard = 0
    room.on('said', () => heard++)
    await room.once('#synced', Infinity)
    if (heard !== events) throw new Error(`room ${number} has delivered ${heard} events`)
  },
  async forget(number) {
    const { sharedKey, room } = await join(`of job ${number}`)
    for (const text of ['started', 'done']) await room.emit('said', text)
    await room.flush()
    await net.forget(sharedKey)
  }
}

for (let number = 0; number < count; number++) await steps[step](number)
const { user, system } = process.cpuUsage()
globalThis.gc()
await new Promise(resolve => setTimeout(resolve, 1000)) // buffers are freed in the background
const { arrayBuffers, heapUsed, rss } = process.memoryUsage()
console.log(JSON.stringify({ cpu_s: (user + system) / 1e6, rss, live: heapUsed + arrayBuffers }))
await net.close()
