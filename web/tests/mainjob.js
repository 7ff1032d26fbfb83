/** What tests/platforms/main_job.py does, with srpnode.js in any runtime or browser. */

const DEADLINE_MS = 240_000
const MESSAGES = Array.from({ length: 100 }, (_, i) => String(i))

/** Resolves to the first `count` events of a name. */
const collect = (room, event, count = 1) =>
  new Promise(resolve => {
    const texts = []
    room.on(event, message => texts.push(String(message)) === count && resolve(texts))
  })

function expect(actual, expected) {
  if (JSON.stringify(actual) !== JSON.stringify(expected))
    throw new Error(`got ${actual}, not ${expected}`)
}

/** Leaves the network open. */
export async function doMainJob({ Encryption, network }, peers, state, run) {
  const partner = await Encryption.createKeyPair('partner')
  const clusterId = await Encryption.createClusterId('hello')
  const net = await network({ clusterId, peers, state, timeoutMs: DEADLINE_MS })
  const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey('room') })
  const news = collect(room, 'news')
  const echoes = collect(room, 'echo', MESSAGES.length)
  const key = await Encryption.createSharedKey('feed')
  const posts = collect(await net.subcluster({ key, writer: partner.publicKey }), 'post')
  expect(await news, [run])
  expect(await posts, [run])

  const peer = await room.find(partner.publicKey, DEADLINE_MS)
  for (const text of MESSAGES) await peer.emit('say', text)
  expect(await echoes, MESSAGES)

  const streamed = Uint8Array.from({ length: 300_000 }, (_, i) => i % 251)
  const { readable, writable } = await peer.openConnection('digest', { timeoutMs: DEADLINE_MS })
  await new Blob([streamed]).stream().pipeTo(writable)
  const digest = new Uint8Array(await new Response(readable).arrayBuffer())
  expect(digest, new Uint8Array(await crypto.subtle.digest('SHA-256', streamed)))

  await room.emit('reply', run.repeat(1000))
  await room.flush()
  return { net, report: { peerId: net.peerId, path: peer.path, transport: net.transport } }
}
