/** The connection to the log tells a dead link from a slow one, in virtual time. */

import assert from 'node:assert/strict'
import { mock, test } from 'node:test'
import { open, startLab } from './editors.js'
import { Lab, numbers } from './rooms.js'
import { Service } from './scripted.js'

const SLOW_BYTES_PER_MS = 2 // 16 kbit/s
mock.method(console, 'warn', () => {})

/** The WebSockets of a page: they show only whole messages, and can fall silent without closing. */
class Radio {
  bytesPerMs = Infinity
  delayMs = 50
  hasSignal = true
  live = new Set()
  dials = 0

  constructor(lab, host, dial) {
    this.lab = lab
    host.net.log.use(['ws://one'], url => this.wrap(dial(url)))
  }

  wrap(far) {
    const near = Object.assign(new EventTarget(), { close: () => far.close() })
    const deliver = this.carry(far, data =>
      near.dispatchEvent(new MessageEvent('message', { data }))
    )
    near.send = this.carry(far, data => far.send(data))
    far.addEventListener('message', ({ data }) => deliver(data))
    if (this.hasSignal) this.live.add(far)
    this.dials++
    return near
  }

  carry(socket, arrive) {
    const { lab } = this
    let freeMs = 0
    return data => {
      freeMs = Math.max(freeMs, lab.nowMs) + 1 + data.byteLength / this.bytesPerMs
      lab.after(freeMs - lab.nowMs + this.delayMs, () => this.live.has(socket) && arrive(data))
    }
  }

  mute() {
    this.live.clear()
  }
}

async function start() {
  const lab = new Lab()
  const [phone, desk] = await lab.gather({}, {})
  const service = new Service(lab, desk)
  const radio = new Radio(lab, phone, url => service.dial(url))
  await lab.expect(() => phone.room.synced && desk.room.synced)
  return { lab, service, radio, phone, desk }
}

const CHANGES = {
  'the system reports a new network': ({ phone }) => phone.net.link.changed(),
  'the gateway sees a new address': ({ phone }) => phone.net.link.roamed(),
  'the public address changes without a sign': ({ phone }) => {
    phone.router.changeAddress()
  },
  'the phone is unlocked': async ({ lab, phone }) => {
    phone.sleep(30_000)
    await lab.pass(30_000)
  },
  'the signal returns': async ({ lab, phone, radio }) => {
    radio.hasSignal = false
    for (let i = 0; i < 4; i++) {
      phone.net.link.roamed()
      await lab.pass(2000)
    }
    radio.hasSignal = true
    phone.net.link.roamed()
  }
}

for (const [name, change] of Object.entries(CHANGES)) {
  test(`lines flow within 5 s each time ${name}`, async () => {
    const scene = await start()
    const { lab, service, radio, phone, desk } = scene

    for (const text of numbers(4)) {
      await lab.pass(6000)
      radio.mute()
      await change(scene)
      const expected = service.records.length + 2
      for (const { room } of [phone, desk]) room.emit('news', text)

      await lab.expect(
        () => service.records.length === expected && phone.heard.includes(text),
        5000
      )
    }
  })
}

test('the timeout does not grow when only the connection to the log dies', async () => {
  const { lab, radio, phone } = await start()

  for (const text of numbers(3)) {
    await lab.pass(6000)
    radio.mute()
    phone.room.emit('news', text)

    await lab.wait(phone.room.flush(), 20_000)
  }
})

test('a connection that works survives a false alarm', async () => {
  const { lab, radio, phone } = await start()

  phone.net.link.changed()
  await lab.pass(10_000)

  assert.equal(radio.dials, 1)
})

test('an upload that crowds out the nodes keeps its connection', async () => {
  const { lab, service, radio, phone } = await start()
  radio.bytesPerMs = SLOW_BYTES_PER_MS
  phone.room.emit('news', 'large'.padEnd(45_000))

  lab.isolate(phone)
  await lab.expect(() => !phone.net.online)
  lab.isDropped = () => false
  await lab.expect(() => service.records.length)

  assert.deepEqual([phone.net.online, radio.dials], [true, 1])
})

test('an upload that shares a full link keeps its connection', async () => {
  const { lab, service, radio, phone } = await start()
  radio.bytesPerMs = SLOW_BYTES_PER_MS / 3
  lab.delayMs = 1500

  phone.room.emit('news', 'large'.padEnd(30_000))

  await lab.expect(() => service.records.length, 90_000)
  assert.equal(radio.dials, 1)
  assert.equal(phone.net.counters.network_changes ?? 0, 0)
})

test('an upload with a small share of a slow link ends despite false alarms', async () => {
  const { lab, service, radio, phone } = await start()
  service.override = ({ wait }) => (wait ? null : undefined) // polling would cost CPU time
  Object.assign(radio, { bytesPerMs: SLOW_BYTES_PER_MS / 7, delayMs: 3000 })
  lab.delayMs = 3000
  phone.net.clock.every(7000, () => phone.net.link.roamed())

  phone.room.emit('news', 'large'.padEnd(30_000))

  await lab.wait(phone.room.flush(Infinity), 600_000)
  assert.equal(service.records.length, 1)
})

test('a full link excuses a silent service only for a while', async () => {
  const { lab, service, radio, phone } = await start()
  lab.delayMs = 1500
  radio.mute()

  phone.room.emit('news', 'large'.padEnd(5000))

  await lab.expect(() => service.records.length, 210_000)
})

test('late pongs cause no burst of MTU probes', async () => {
  const lab = new Lab()
  const host = await lab.join()
  await lab.pass(5000)
  const [node] = host.net.core.nodes.all
  lab.delayMs = 1500
  host.bytes = 0

  host.net.core.mtu.reset()
  host.net.core.mtu.measure(node)
  await lab.pass(2500)

  assert.ok(host.bytes > 0 && host.bytes < 10_000, `${host.bytes} bytes`)
})

test('endless false alarms do not end every slow dial', async () => {
  const { lab, service, radio, phone } = await start()
  radio.delayMs = 3000
  radio.mute()
  phone.net.clock.every(1000, () => phone.net.link.roamed())

  phone.room.emit('news', 'line')

  await lab.expect(() => service.records.length, 120_000)
})

for (const [from, to] of [
  ['phone', 'desk'],
  ['desk', 'phone']
]) {
  for (const hasAlarms of [false, true]) {
    test(`16 kbit/s carry a large event to the ${to}${hasAlarms ? ' despite false alarms' : ''}`, async () => {
      const scene = await start()
      const { lab, service, radio, phone } = scene
      radio.bytesPerMs = SLOW_BYTES_PER_MS
      if (hasAlarms) phone.net.clock.every(7000, () => phone.net.link.roamed())

      scene[from].room.emit('news', 'large'.padEnd(70_000))

      await lab.expect(() => service.records.length && scene[to].heard.length, 180_000)
    })
  }
}

test('a document that is opened on a dead connection is not connected', async t => {
  const lab = startLab(t, { history: Infinity })
  const host = await lab.join()
  const radio = new Radio(lab, host, () => lab.log.dial(host))
  await lab.expect(() => host.room.synced)
  radio.hasSignal = false
  radio.mute()
  lab.isolate(host)

  const { provider } = await open(lab, { host })

  assert.equal(await lab.until(() => provider.connected, 30_000), Infinity)
  radio.hasSignal = true
  lab.isDropped = () => false
  await lab.expect(() => provider.connected && provider.synced)
})
