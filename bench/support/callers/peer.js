/** For bench/calls.py: peer.js SYSTEM server|callee|caller HOST. peer.py is its twin. */

import { createInterface } from 'node:readline'

const [system, role, host] = process.argv.slice(2)
const PORT = 4222
const TIMEOUT_MS = 30_000
const DATA = { text: 'x'.repeat(89) } // 100 bytes of JSON

const ask = (socket, data) => socket.timeout(TIMEOUT_MS).emitWithAck('echo', data)

async function connectSocketIo () {
  const { io } = await import('socket.io-client')
  const socket = io(`ws://${host}:${PORT}`, { transports: ['websocket'] })
  socket.on('echo', (data, respond) => respond(data))
  await new Promise(resolve => socket.on('connect', resolve))
  return () => ask(socket, DATA)
}

async function serveSocketIo (isRelay) {
  const { Server } = await import('socket.io')
  let callee
  new Server(PORT).on('connection', socket => {
    callee ??= socket
    socket.on('echo', async (data, respond) => respond(isRelay ? await ask(callee, data) : data))
  })
}

/** Each starts one role. For the caller, it returns the function that makes a call. */
const SYSTEMS = {
  async srpnode () {
    const { join } = await import('../../../web/src/node.js')
    const room = await join(host, 'bench', 'the secret of the benchmark')
    if (role === 'callee') return room.handle('echo', call => call.data)
    const callee = await new Promise(resolve => room.onMembers(([one]) => one && resolve(one)))
    return () => room.call(callee, 'echo', DATA)
  },
  async nats () {
    const { connect } = await import('@nats-io/transport-node')
    const nats = await connect({ servers: `${host}:${PORT}`, waitOnFirstConnect: true })
    const callback = (_, request) => request.respond(JSON.stringify(request.json()))
    if (role === 'callee') nats.subscribe('echo', { callback })
    await nats.flush()
    const options = { timeout: TIMEOUT_MS }
    return async () => (await nats.request('echo', JSON.stringify(DATA), options)).json()
  },
  'socket.io': () => (role === 'server' ? serveSocketIo(true) : connectSocketIo()),
  'socket.io-server': () => (role === 'callee' ? serveSocketIo(false) : connectSocketIo())
}

const call = await SYSTEMS[system]()
console.log('ready')
for await (const line of createInterface({ input: process.stdin })) {
  const [count, width] = line.split(' ').map(Number)
  const timesMs = []
  const work = async () => {
    for (let i = 0; i < count / width; i++) {
      const startMs = performance.now()
      if ((await call()).text !== DATA.text) throw new Error('a wrong result')
      timesMs.push(performance.now() - startMs)
    }
  }
  await Promise.all(Array.from({ length: width }, work))
  console.log(`done\n${timesMs.sort((a, b) => a - b)[count >> 1]}`)
}
