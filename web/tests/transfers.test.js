/** Attachments and the application's streams, in virtual time. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, constants, createServer } from 'node:http2'
import { PassThrough, Writable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { Clock } from '../src/base/clock.js'
import { PART_BYTES } from '../src/rooms/attachments/layout.js'
import { Slots } from '../src/rooms/slots.js'
import { range, scenario } from './stage.js'

const SLOTS = 8
const FILE = Buffer.alloc(280_000, 'content')
const never = () => new Promise(() => {})
const stuck = () => new Writable({ highWaterMark: 0, write() {} })

const withFile = (name, run) =>
  scenario(name, async ({ stage, room }) => {
    const reference = await stage.wait(room.upload(FILE))
    await run({ stage, room, download: to => room.download(reference, { to }) })
  })

withFile('downloads that nobody reads delay no other', async ({ stage, download }) => {
  range(SLOTS).forEach(() => download(new WritableStream({ write: never })))
  const late = new TransformStream()
  const paused = download(late.writable)

  assert.equal((await stage.wait(download())).size, FILE.length)
  assert.deepEqual(await stage.wait(buffer(late.readable)), FILE)
  await stage.wait(paused)
})

scenario('uploads whose streams are silent delay no other', async ({ stage, room }) => {
  range(SLOTS).forEach(() => room.upload(new PassThrough()))

  assert.equal((await stage.wait(room.upload(Uint8Array.of(1)))).size, 1)
})

for (const [link, delayMs, window] of [
  ['a fast', 0, 16],
  ['a slow', 200, 4]
]) {
  scenario(`${window} parts are in flight on ${link} link`, async ({ stage, room }) => {
    const file = Buffer.alloc(40 * PART_BYTES, 'content')
    const { socket } = room.client.network.log.connection
    const { send } = socket
    let sentParts = 0
    let mostParts = 0
    socket.send = message => {
      if (message.length > PART_BYTES) sentParts++
      stage.after(delayMs, () => send(message))
    }
    let doneParts = 0
    const onProgress = doneBytes => {
      mostParts = Math.max(mostParts, sentParts - doneParts)
      doneParts = doneBytes / PART_BYTES
    }

    await stage.wait(room.upload(file, { onProgress }))

    assert.equal(mostParts, window)
  })
}

scenario('a download that waits at its end follows no feed', async ({ stage, room }) => {
  const reference = await stage.wait(room.upload(Uint8Array.of(1)))

  await stage.wait(new Promise(write => room.download(reference, { to: new Writable({ write }) })))

  assert.equal(room.client.network.log.followers.size, 0)
})

withFile('a stream that closes during a write ends its download', async ({ stage, download }) => {
  const to = stuck()
  const downloading = download(to)
  await stage.expect(() => to.writableLength)

  to.destroy()

  await stage.rejects(downloading, { code: 'ERR_STREAM_PREMATURE_CLOSE' })
})

withFile('a visitor who leaves behind pipe() ends the download', async ({ stage, download }) => {
  const to = new PassThrough()
  const downloading = download(to)
  const response = to.pipe(stuck())
  await stage.expect(() => response.writableLength)

  response.destroy()

  await assert.rejects(downloading, { code: 'ERR_STREAM_PREMATURE_CLOSE' })
})

/** A real HTTP/2 response on loopback, and the function with which its visitor leaves. */
async function visitOverHttp2() {
  const server = createServer()
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const session = connect(`http://127.0.0.1:${server.address().port}`)
  const request = session.request()
  const [, response] = await once(server, 'request')
  async function leave(code) {
    request.close(code)
    await once(response.stream, 'aborted')
    await new Promise(resolve => setTimeout(resolve))
    session.destroy()
    server.close()
  }
  return { response, leave }
}

const behindPipe = response => {
  const to = new PassThrough()
  to.pipe(response)
  return to
}
const RESPONSES = { 'an HTTP/2 response': response => response, 'its pipe': behindPipe }
for (const [name, connectTo] of Object.entries(RESPONSES)) {
  withFile(`a download into ${name} ends with its visitor`, async ({ stage, download }) => {
    const { response, leave } = await visitOverHttp2()
    const downloading = download(connectTo(response))
    downloading.catch(() => {})
    await stage.expect(() => response.writableLength)

    await leave(constants.NGHTTP2_CANCEL)

    await stage.rejects(downloading, /Premature close|has ended before/)
  })

  withFile(`a download into ${name} ends if its visitor has left`, async ({ stage, download }) => {
    const { response, leave } = await visitOverHttp2()
    await leave(constants.NGHTTP2_NO_ERROR)

    const downloading = download(connectTo(response))

    await assert.rejects(Promise.all([downloading, stage.pass(1000)]), /Premature|has ended/)
  })
}

scenario('a visitor who leaves with the whole file is no failure', async ({ stage, room }) => {
  const reference = await stage.wait(room.upload(Uint8Array.of(1)))
  const to = new PassThrough()
  const response = to.pipe(new PassThrough())
  async function onProgress() {
    await once(response.destroy(), 'close')
    await new Promise(resolve => setTimeout(resolve))
  }

  const downloading = room.download(reference, { to, onProgress })
  await stage.expect(() => response.readableLength)

  await assert.doesNotReject(downloading)
})

scenario('the last progress comes when the stream has everything', async ({ stage, room }) => {
  for (const size of [0, 1]) {
    const reference = await stage.wait(room.upload(new Uint8Array(size)))
    const to = new Writable({ write: (_chunk, _encoding, done) => setImmediate(done) })
    const unwritten = []
    const onProgress = () => unwritten.push(to.writableLength)

    await stage.wait(room.download(reference, { to, onProgress }))

    assert.deepEqual(unwritten, [0])
  }
})

withFile('a download goes on while its stream has another reader', async ({ stage, download }) => {
  const to = new PassThrough()
  const response = to.pipe(stuck())
  const cache = to.pipe(new PassThrough())
  const downloading = download(to)
  await stage.expect(() => response.writableLength)

  await once(response.destroy(), 'close')
  await new Promise(resolve => setTimeout(resolve))

  assert.deepEqual(await stage.wait(buffer(cache)), FILE)
  await stage.wait(downloading)
})

withFile('a closed stream ends its download in an outage', async ({ stage, download }) => {
  await stage.setDown(true)
  const web = new TransformStream()
  web.readable.cancel(new Error('left'))

  await stage.rejects(download(web.writable), /left/)
  await stage.rejects(download(stuck().destroy()), { code: 'ERR_STREAM_PREMATURE_CLOSE' })
  await stage.rejects(download(new PassThrough().end()), /pass an open one/)
})

withFile('a stream may ignore callbacks, as compression() does', async ({ stage, download }) => {
  const to = new PassThrough()
  to.write = chunk => PassThrough.prototype.write.call(to, chunk)
  to.end = () => PassThrough.prototype.end.call(to)

  const [copy] = await stage.wait(Promise.all([buffer(to), download(to)]))

  assert.deepEqual(copy, FILE)
})

test('a thousand transfers take turns, and a cancelled one takes none', async () => {
  const slots = new Slots({ network: { clock: new Clock() } }, SLOTS)
  const stop = new AbortController()
  const started = []
  let running = 0
  const run = (number, signal) =>
    slots.run({ timeoutMs: Infinity, signal }, async pause => {
      started.push(number)
      running++
      await pause(null)
      assert.ok(running <= SLOTS)
      running--
    })
  const transfers = range(1000).map(number => run(number))
  const cancelled = run('cancelled', stop.signal)

  stop.abort()

  await assert.rejects(cancelled, { name: 'AbortError' })
  await Promise.all(transfers)
  assert.deepEqual(started, range(1000))
})
