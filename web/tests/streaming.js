/** What tests do with byte streams in a page. */

const pattern = size => Uint8Array.from({ length: size }, (_, i) => i % 251)
const nameOfError = promise =>
  promise.then(
    () => '',
    error => error.name
  )
let held

async function echoes({ readable, writable }, size) {
  const sent = pattern(size)
  const writing = new Blob([sent]).stream().pipeTo(writable)
  const [received] = await Promise.all([new Response(readable).bytes(), writing])
  return received.length === size && received.every((byte, i) => byte === sent[i])
}

export function serve(room) {
  room.startServer('echo', ({ readable, writable }) => readable.pipeTo(writable))
  room.startServer('throws', () => Promise.reject(new Error('expected')))
  room.startServer('closed', () => {}).close()
}

export const echo = (peer, { sizes }) =>
  Promise.all(sizes.map(async size => echoes(await peer.openConnection('echo'), size)))

export const failure = (peer, { name }) =>
  nameOfError(peer.openConnection(name).then(({ readable }) => readable.getReader().read()))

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
