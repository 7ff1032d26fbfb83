/** What tests do with byte streams in a page or in Node.js, like tests/support/clients/streaming.py. */

const pattern = size => Uint8Array.from({ length: size }, (_, i) => i % 251)
const nameOfError = promise =>
  promise.then(
    () => '',
    error => error.name
  )
let held
const send = (data, writable) => new Blob([data]).stream().pipeTo(writable)
const read = async readable => new Uint8Array(await new Response(readable).arrayBuffer())

async function echoes({ readable, writable }, size) {
  const sent = pattern(size)
  const [received] = await Promise.all([read(readable), send(sent, writable)])
  return received.length === size && received.every((byte, i) => byte === sent[i])
}

export function serve(room) {
  room.startServer('echo', ({ readable, writable }) => readable.pipeTo(writable))
  room.startServer('count', async ({ readable, writable }) =>
    send((await read(readable)).length, writable)
  )
  room.startServer('throws', async ({ readable }) => {
    await readable.getReader().read()
    throw new Error('expected')
  })
  room.startServer('declines', ({ readable, writable }) =>
    Promise.all([readable.cancel(), send('no', writable)])
  )
  room.startServer('stalls', () => {})
  room.startServer('closed', () => {}).close()
}

export const echo = (peer, { sizes }) =>
  Promise.all(sizes.map(async size => echoes(await peer.openConnection('echo'), size)))

export async function upload(peer, { size }) {
  const { readable, writable } = await peer.openConnection('count')
  await send(new Uint8Array(size), writable)
  return new Response(readable).json()
}

export const failure = (peer, { name }) =>
  nameOfError(
    peer
      .openConnection(name)
      .then(({ readable, writable }) =>
        Promise.all([readable.getReader().read(), send('?', writable)])
      )
  )

/** The response of a server that reads nothing, provided that writing to it fails. */
export async function declined(peer) {
  const { readable, writable } = await peer.openConnection('declines')
  const response = await new Response(readable).text()
  const error = await nameOfError(send('too late', writable))
  return error === 'StreamResetError' ? response : 'the write succeeded'
}

/** Uploads beside a stream that nobody reads. Also returns whether that one's writer waits. */
export async function overtake(peer, { size }) {
  const writer = (await peer.openConnection('stalls')).writable.getWriter()
  const stalled = nameOfError(writer.write(new Uint8Array(2 * size)))
  const uploaded = await upload(peer, { size })
  await writer.abort()
  return [uploaded, (await stalled) === 'StreamResetError']
}

export const nativeCount = room => room.network.counters.streams_native ?? 0

export async function hold(peer) {
  held = await peer.openConnection('echo')
}

export const echoHeld = () => echoes(held, 50_000)
export const failureOfHeld = () => nameOfError(held.readable.getReader().read())

/** Runs an example of the manual. Returns what it logs. */
export async function example(roomOrPeer, { source }) {
  const logged = []
  const AsyncFunction = example.constructor
  const run = AsyncFunction('room', 'peer', 'console', source)
  await run(roomOrPeer, roomOrPeer, { log: text => logged.push(text) })
  return logged
}
