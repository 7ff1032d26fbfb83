/** At least once, and in order: what listeners get across restarts and faults, in virtual time. */

import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import { Encryption } from '../src/wire/crypto.js'
import { Lab, memoryDisk, numbers } from './rooms.js'
import { Service } from './scripted.js'
import { runs } from './tiers.js'

const DAY_MS = 86_400_000
const ORDERED = { ordered: true }
const warn = mock.method(console, 'warn', () => {})

const never = () => new Promise(() => {})
const text = message => String(message).trim()

/** A log with numbered events, and a worker that can be started again on its disk. */
async function start(count, seed) {
  const lab = new Lab(seed)
  const service = new Service(lab)
  const writer = await service.join()
  const disk = memoryDisk()
  await commit(lab, writer, numbers(count))
  const sleep = ms => new Promise(resolve => lab.after(ms, resolve))
  const run = (joining, on = disk) => service.join({ disk: on, joining, isDeaf: true })
  const unread = async (on = disk) => {
    const next = await service.join({ disk: on })
    await lab.expect(() => next.room.synced)
    return next.heard
  }
  return { lab, service, writer, disk, sleep, run, unread }
}

async function commit(lab, { room }, texts) {
  await lab.wait(Promise.all(texts.map(each => room.emit('news', each))))
  await lab.wait(room.flush())
}

test('close() from a callback lets the running ones end, and the rest comes again', async () => {
  const { lab, sleep, run, unread } = await start(300)
  const { net, room } = await run()
  const [started, stored] = [[], []]
  room.on('news', async message => {
    started.push(text(message))
    await sleep(800)
    stored.push(text(message))
    if (text(message) === '0') net.close()
  })

  await lab.expect(() => net.isClosed)
  await lab.wait(net.closed)

  assert.deepEqual([started, stored], [numbers(256), numbers(256)])
  assert.deepEqual(await unread(), numbers(300).slice(256))
})

test('an event is unread until its slowest listener has finished', async () => {
  const { lab, run, unread } = await start(3)
  const { net, room } = await run()
  room.on('news', () => {}).on('#message', message => text(message) === '1' && never())
  await lab.expect(() => room.synced)

  await lab.wait(net.close('2s'), 2500)

  assert.deepEqual(await unread(), ['1'])
})

test('a callback that fails because of close() leaves its event unread', async () => {
  const { lab, sleep, run, unread } = await start(1)
  const { net, room } = await run()
  room.on('news', () => sleep(1000).then(() => room.once('answer')))
  await lab.expect(() => room.synced)

  await lab.wait(net.close())

  assert.deepEqual(await unread(), ['0'])
})

test('an event comes again if the timeout of close() has cut off its reply', async () => {
  const { lab, sleep, run, unread } = await start(1)
  const { net, room } = await run()
  room.on('news', () => sleep(2000).then(() => room.emit('answer', '').catch(() => {})))
  await lab.expect(() => room.synced)

  await lab.wait(net.close(500))
  await lab.pass(3000)

  assert.deepEqual(await unread(), ['0'])
})

const LISTENERS = {
  callback: (room, work) => room.on('news', work),
  loop: async (room, work) => {
    for await (const message of room.events('news')) await work(message)
  }
}

for (const [kind, listen] of Object.entries(LISTENERS)) {
  test(`close() without a timeout ends a ${kind} that emits until it is refused`, async () => {
    const { lab, sleep, run, unread } = await start(1)
    const { net, room } = await run()
    let refusal
    listen(room, async () => {
      while (!refusal) {
        await sleep(500)
        await room.emit('tick', '').catch(error => (refusal = error))
      }
    })
    await lab.expect(() => room.synced)

    const closing = net.close(Infinity)
    await lab.expect(() => refusal, 6000)
    await lab.wait(closing)

    assert.deepEqual([refusal.name, await unread()], ['ClosedError', ['0']])
  })
}

test('a loop can reply to its whole backlog during close()', async () => {
  const { lab, sleep, run, unread } = await start(20)
  const { net, room } = await run()
  LISTENERS.loop(room, () => sleep(1000).then(() => room.emit('answer', '')))
  await lab.expect(() => room.synced)

  await lab.wait(net.close())

  assert.deepEqual(await unread(), [])
})

test('a slow callback can still reply in many parts during close()', async () => {
  const { lab, sleep, run, unread } = await start(1)
  const { net, room } = await run()
  room.on('news', async () => {
    await sleep(12_000)
    for (const part of numbers(10)) await room.emit('part', part)
  })
  await lab.expect(() => room.synced)

  await lab.wait(net.close())

  assert.deepEqual(await unread(), [])
})

test('the room of a closing frame emits, but receives nothing', async () => {
  const { lab, service, writer } = await start(0)
  const { heard, room } = await service.join()
  await lab.expect(() => room.synced)

  room.stopReceiving()
  await commit(lab, writer, ['late'])
  await commit(lab, { room }, ['reply'])
  await lab.pass(1000)
  room.leave()

  assert.deepEqual([heard, writer.heard], [[], ['reply']])
  await assert.rejects(room.emit('news', ''), /ClosedError/)
})

test('a listener reaches its members during close(), but not after it', async () => {
  const lab = new Lab()
  const [asker, { net, room }] = await lab.gather({}, {})
  const asked = room.once('question')
  room.on('question', async ({ peerId }) => {
    await new Promise(resolve => lab.after(8000, resolve))
    await room.peers.get(peerId).emit('news', 'reply')
  })
  await lab.wait(Promise.all([asker.room.stream('question', ''), asked]))

  await lab.wait(net.close())

  assert.deepEqual(asker.heard, ['reply'])
  await assert.rejects(room.emit('news', ''), /ClosedError/)
})

for (const earlier of [[], ['old']]) {
  test(`an owner follows its own feed, after ${earlier.length} post(s)`, async () => {
    const lab = new Lab()
    const service = new Service(lab)
    service.hello = () => ({ owners: true })
    const { net } = await service.join()
    const key = new Uint8Array(32)
    const owner = await Encryption.createKeyPair()
    const post = async texts =>
      commit(lab, { room: await net.subcluster({ key, writer: owner }) }, texts)
    const shown = []
    if (earlier.length) await post(earlier)

    const feed = await net.subcluster({ key, writer: owner.publicKey })
    feed.on('news', message => shown.push(text(message)))
    await post(['new'])
    await lab.pass(1000)

    assert.deepEqual(shown, [...earlier, 'new'])
  })
}

for (const microtasks of [0, 1, 2, 3]) {
  test(`close() skips no event if it comes ${microtasks} microtasks after one`, async () => {
    const { lab, run, unread } = await start(5)
    const { net, room } = await run()
    const takeFirst = async () => {
      for await (const message of room.events('news')) {
        assert.equal(text(message), '0')
        for (let i = 0; i < microtasks; i++) await null
        await net.close()
      }
    }

    await lab.wait(takeFirst())

    assert.deepEqual(await unread(), numbers(5).slice(1))
  })
}

const takeOne = {
  'a callback': ({ net, room }) => new Promise(end => room.on('news', () => net.close().then(end))),
  'a callback after an await': ({ net, room }, sleep) =>
    new Promise(end =>
      room.on('news', async () => {
        await sleep(50)
        await net.close()
        end()
      })
    ),
  'once()': ({ net, room }) => room.once('news').then(() => net.close()),
  async 'the body of a loop'({ net, room }, sleep) {
    for await (const message of room.events('news')) {
      await sleep(message.length)
      await net.close()
    }
  },
  async 'the code after break'({ net, room }) {
    for await (const message of room.events('news')) if (message) break
    await net.close()
  },
  async 'the caller of next()'({ net, room }) {
    await room.events('news').next()
    await net.close()
  }
}
for (const [who, program] of Object.entries(takeOne)) {
  for (const joining of [{}, ORDERED]) {
    test(`if ${who} closes, it is prompt and advances: ${JSON.stringify(joining)}`, async () => {
      const { lab, writer, sleep, run, unread } = await start(1)
      const worker = await run(joining)

      await lab.wait(program(worker, sleep), 1000)
      await worker.net.released
      await commit(lab, writer, ['next'])

      assert.deepEqual(await unread(), ['next'])
    })
  }
}

test('a callback that closes waits for the other callbacks', async () => {
  const { lab, sleep, run, unread } = await start(2)
  const { net, room } = await run()
  const ended = []
  room.on('news', async message => {
    await (text(message) === '0' ? sleep(50).then(() => net.close()) : sleep(9000))
    ended.push(text(message))
  })

  await lab.expect(() => ended.length === 2, 10_000)

  assert.deepEqual([ended, await unread()], [['1', '0'], []])
})

test('a callback whose close() goes unnoticed is recorded when it ends', async () => {
  const { lab, run, unread } = await start(1)
  const { net, room } = await run()
  room.on('news', () => new Promise(end => lab.after(1, () => net.close('1s').then(end))))

  await lab.expect(() => net.isClosed)
  await lab.wait(net.released)

  assert.deepEqual(await unread(), [])
})

test('close() from elsewhere lets a loop work until the timeout', async () => {
  const { lab, sleep, run, unread } = await start(3)
  const { net, room } = await run()
  const stored = []
  const consume = async () => {
    for await (const message of room.events('news')) {
      await sleep(8000)
      stored.push(text(message))
    }
  }
  consume()
  await lab.pass(1000)

  await lab.wait(net.close('10s'))

  assert.deepEqual([stored, await unread()], [['0'], ['1', '2']])
})

test('close() does not count the event in hand of a loop around next() as read', async () => {
  const { lab, disk, run, unread } = await start(3)
  const { net, room } = await run()
  const events = room.events('news')
  const consume = async () => {
    for (;;) if (text((await events.next()).value) === '1') await never()
  }
  consume()
  await lab.pass(1000)

  await lab.wait(net.close())

  assert.deepEqual(await unread(disk.copy()), ['1', '2'])
})

test('a loop is not taken for the caller of close() because it shares its function', async () => {
  const { lab, sleep, run, unread } = await start(1)
  const { net, room } = await run()
  const other = await net.subcluster({ sharedKey: new Uint8Array(32).fill(1) })
  const stored = []
  const consume = async events => {
    for await (const message of events) stored.push(await sleep(8000).then(() => text(message)))
    await net.close()
  }
  consume(room.events('news'))
  const first = consume(other.events('other'))
  await lab.pass(1000)

  other.leave()
  await lab.wait(first)

  assert.deepEqual([stored, await unread()], [['0'], []])
})

test('a callback that ends after leave() is recorded, but not after forget()', async () => {
  for (const [isForgotten, expected] of [
    [false, []],
    [true, ['0']]
  ]) {
    const { lab, sleep, run, unread } = await start(1)
    const { net, room } = await run()
    room.on('news', async () => {
      await (isForgotten ? net.forget(new Uint8Array(32)) : room.leave())
      await sleep(1000)
    })
    await lab.pass(2000)
    await lab.wait(net.close())

    assert.deepEqual(await unread(), expected)
  }
})

test('a callback that never ends holds up no cursor, and its event comes again', async () => {
  const { lab, service, disk, run, unread } = await start(40)
  const { room } = await run()
  room.courier.reader.bookmark.lagMax = 8 // instead of 32 768
  room.on('news', message => ['0', '5'].includes(text(message)) && never())
  await lab.expect(() => room.synced)
  const copy = disk.copy()
  service.requests = []

  assert.deepEqual(await unread(copy), ['0', '5'])
  const reads = service.requests.filter(({ op, wait }) => op === 'read' && !wait)
  assert.deepEqual(
    reads.map(({ after }) => after),
    [undefined, '5-0', '40-0']
  )
  assert.deepEqual(await unread(copy), [])
})

test('a crash repeats an unfinished event of `latest`, although newer ones have come', async () => {
  const { lab, service, writer, disk, run } = await start(5)
  const first = await run({ latest: 1 })
  first.room.on('news', never)
  await lab.expect(() => first.room.synced)
  const copy = disk.copy()
  await commit(lab, writer, ['new'])

  const second = await service.join({ disk: copy, joining: { latest: 1 } })
  await lab.expect(() => second.room.synced)

  assert.deepEqual(second.heard, ['4', 'new'])
})

test('an ordered room repeats a failed call before the next event', async () => {
  const { lab, run } = await start(2)
  const { room } = await run(ORDERED)
  const calls = []
  room.on('news', message => {
    if (calls.push(text(message)) < 3) throw new Error('the database is down')
  })

  await lab.expect(() => room.synced)

  assert.deepEqual(calls, ['0', '0', '0', '1'])
  assert.match(warn.mock.calls.at(-1).arguments[0], /again in 2000 ms.*database is down/)
})

test('an ordered room skips nothing before its first listener or between loops', async () => {
  const { lab, run } = await start(3)
  const { room } = await run(ORDERED)
  const take = async () => {
    for await (const message of room.events('news')) return text(message)
  }
  const taken = []

  for (let i = 0; i < 3; i++) {
    await lab.pass(1000)
    taken.push(await lab.wait(take()))
  }

  assert.deepEqual(taken, numbers(3))
})

test('an ordered room has our own events in place, large ones too', async () => {
  const { lab, service } = await start(1)
  const host = await service.join({ joining: ORDERED })
  const cursors = []
  host.room.on('news', ({ cursor }) => cursors.push(cursor))

  await commit(lab, host, ['1', '2'.padEnd(150_000), '3'])
  await lab.expect(() => cursors.length === 4)

  assert.deepEqual([host.heard, cursors], [numbers(4), ['1-0', '2-0', '3-0', '4-0']])
})

test('`after` overrules the state, and leaves it alone', async () => {
  const { lab, service, disk, unread } = await start(4)
  for (const [after, expected] of [
    ['2-0', ['2', '3']],
    ['', numbers(4)]
  ]) {
    const { heard, net, room } = await service.join({ disk, joining: { ...ORDERED, after } })
    await lab.expect(() => room.synced)
    await lab.wait(net.close())
    assert.deepEqual(heard, expected)
  }

  assert.deepEqual(await unread(), numbers(4))
})

test('wrong uses of `ordered` and `after` are explained', async () => {
  const { lab, service, writer } = await start(0)
  const sharedKey = new Uint8Array(32)
  const join = ({ net }, options) => net.subcluster({ sharedKey, ...options })

  await assert.rejects(join(writer, ORDERED), /TypeError.*leave it first/)
  await assert.rejects(join(writer, { after: '' }), /TypeError.*ordered/)
  await assert.rejects(join(writer, { ...ORDERED, after: 7 }), /RangeError.*cursor/)
  await assert.rejects(join(await lab.join(), ORDERED), { code: 'no_history' })
  service.override = () => ({ error: 'no_history' })
  const { room } = await service.join({ joining: ORDERED })
  assert.equal((await lab.wait(room.once('#error'))).code, 'no_history')
})

for (const days of [-2, 2, -400]) {
  for (const size of [0, 5000]) {
    test(`a clock that is off by ${days} days doubles no event of ${size} bytes`, async () => {
      const { lab, service } = await start(0)
      service.gossip = true
      const [writer, reader] = [await service.join({ skewMs: days * DAY_MS }), await service.join()]
      const authors = []
      reader.room.on('news', ({ author }) => authors.push(author))
      await lab.pass(5000)

      await commit(
        lab,
        writer,
        numbers(3).map(each => each.padEnd(size))
      )
      await lab.pass(5000)

      assert.deepEqual(authors, Array(3).fill(writer.net.publicKey))
    })
  }
}

for (const { seed, label } of runs({ test: 2, long: 200 })) {
  test(`faults and restarts lose nothing and keep the order, ${label}`, async () => {
    const { lab, service, sleep } = await start(0, seed)
    const draw = limit => Math.floor(limit * lab.random())
    const isFailing = ({ op }) => op === 'append' && !draw(8)
    Object.assign(lab, { loss: 0.02, jitterMs: 20 })
    service.gossip = true
    service.override = header => (isFailing(header) ? { error: 'unavailable' } : undefined)
    const writer = await service.join({ skewMs: (draw(7) - 3) * DAY_MS })
    const startWorker = async (worker, disk) => {
      const host = await service.join({ disk, joining: worker.joining, isDeaf: true })
      host.room.on('news', async message => {
        await sleep(draw(400))
        if (!host.wakeMs) worker.stored.push(text(message))
      })
      return Object.assign(worker, { host })
    }
    const restart = async worker => {
      const { host } = worker
      await (draw(2) ? lab.wait(host.net.close()) : host.crash())
      await startWorker(worker, host.disk.copy())
    }
    const workers = []
    for (const joining of [{}, ORDERED]) {
      workers.push(await startWorker({ joining, stored: [] }, memoryDisk()))
    }

    for (const each of numbers(60)) {
      writer.room.emit('news', each)
      await lab.pass(draw(150))
      if (!draw(8)) await restart(workers[draw(2)])
      if (!draw(20)) service.cut()
    }
    await lab.wait(writer.room.flush())
    await lab.pass(40_000)

    const [loose, strict] = workers.map(({ stored }) => stored)
    assert.deepEqual([loose.sort((a, b) => a - b), strict], [numbers(60), numbers(60)])
  })
}
