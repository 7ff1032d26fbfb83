/**
 * The programs of tests/policy/finishing.json. tests/support/clients/programs.py has the same for Python.
 */

const BATCH = 500

export class DatabaseError extends Error {}

/** The numbers of a text such as '0-2 5'. */
export const parseNumbers = (text = '') =>
  (text.match(/\S+/g) ?? []).flatMap(word => {
    const [first, last = first] = word.split('-').map(Number)
    return Array.from({ length: last - first + 1 }, (_, i) => first + i)
  })

const numberOf = message => Number(String(message))

/** `stage` has note(number), sleep(ms), publish(count), kill() and exit(). `run` is a vector. */
export class Programs {
  constructor(net, room, run, stage) {
    Object.assign(this, { net, room, run, stage })
    this.fails = new Set(parseNumbers(run.fails))
    this.lastsMs = 1000 * (run.lasts_s ?? 8)
  }

  async perform() {
    try {
      return await this[this.run.program]()
    } finally {
      await this.net.close()
    }
  }

  store = message => {
    if (this.fails.has(numberOf(message))) {
      if (this.run.fails_once) this.fails.clear()
      throw new DatabaseError(`cannot store ${message}`)
    }
    this.stage.note(numberOf(message))
  }

  work = async message => {
    await this.stage.sleep(this.run.work_ms ?? 5)
    this.store(message)
  }

  async consume() {
    for await (const message of this.room.events('news')) await this.work(message)
  }

  closeAfter(waiting) {
    const close = () => this.net.close(1000 * (this.run.timeout_s ?? 30))
    return waiting.then(close, () => {})
  }

  async synced() {
    if (!this.room.synced) await this.room.once('#synced')
  }

  // --- workers ---

  async callback() {
    this.room.on('news', this.work)
    await this.synced()
  }

  async serving_callback() {
    this.room.on('news', this.work)
    await this.stage.sleep(this.lastsMs)
  }

  async loop() {
    this.closeAfter(this.stage.sleep(this.lastsMs))
    await this.consume()
  }

  async loop_until_synced() {
    const closing = this.closeAfter(this.synced())
    // With a timeout, the process ends when close() has. Otherwise it ends with the loop.
    await (this.run.timeout_s ? Promise.race([closing, this.consume()]) : this.consume())
  }

  async restarting_loop() {
    const publishLive = () => this.stage.publish(this.run.live ?? 0)
    this.synced().then(publishLive, () => {}) // a busy machine may close first
    this.closeAfter(this.stage.sleep(this.lastsMs))
    for (;;) {
      try {
        return await this.consume()
      } catch {
        await this.stage.publish(this.run.meanwhile ?? 0)
        await this.stage.sleep(1000)
      }
    }
  }

  async failing_loop() {
    await this.consume().catch(() => {})
    await this.synced()
    await this.stage.sleep(this.lastsMs)
  }

  async close_after_failure() {
    try {
      for await (const message of this.room.events('news')) await this.work(message)
    } catch {
      await this.net.close()
    }
  }

  async killed_loop() {
    this.consume()
    await this.stage.sleep(this.lastsMs)
    await this.stage.kill()
  }

  async batch() {
    const rows = []
    let finish
    const written = new Promise(resolve => (finish = resolve))
    this.room.on('news', message => {
      if (rows.push(message) === BATCH) finish(rows.forEach(this.store))
      return written
    })
    await Promise.race([written, this.stage.sleep(30_000)])
  }

  async stuck_callback() {
    const record = message =>
      numberOf(message) === 1 ? new Promise(() => {}) : this.store(message)
    this.room.on('news', record)
    await this.synced()
    if (!this.run.kill_s) return
    await this.room.emit('news', '99')
    this.net.close()
    await this.stage.sleep(1000 * this.run.kill_s)
    await this.stage.kill()
  }

  // --- inboxes: the result is the position of the first letter that is kept ---

  async erase() {
    const cursor = await this.room.erase()
    return cursor && parseInt(cursor)
  }

  async read_letters() {
    this.room.on('news', this.store)
    return this.erase()
  }

  async read_one_letter() {
    for await (const message of this.room.events('news')) {
      await this.work(message)
      break
    }
    await this.stage.sleep(100)
    const kept = await this.erase()
    await this.net.close()
    return kept
  }

  async pass_letter() {
    this.room.on('news', this.store)
    await this.room.erase({ through: await this.room.erase() })
    await this.stage.sleep(5000)
    return this.erase()
  }

  // --- one event in each run ---

  async close_in_loop() {
    for await (const message of this.room.events('news')) {
      await this.work(message)
      await this.net.close()
    }
  }

  async close_after_break() {
    for await (const message of this.room.events('news')) {
      await this.work(message)
      break
    }
    await this.net.close()
  }

  async close_after_once() {
    await this.work(await this.room.once('news'))
  }

  close_in_callback() {
    return new Promise(resolve =>
      this.room.on('news', async message => {
        this.store(message)
        await this.net.close()
        resolve()
      })
    )
  }

  // --- listeners that go on during or after close() ---

  async replying_loop() {
    this.closeAfter(this.synced())
    for await (const message of this.room.events('news')) {
      await this.work(message)
      await this.room.emit('reply', message).catch(() => {})
    }
  }

  async read_replies() {
    this.room.on('reply', this.store)
    await this.synced()
  }

  closeAndStore = async message => {
    await this.stage.sleep(200)
    await this.net.close()
    this.store(message)
  }

  async fail_after_close_in_loop() {
    for await (const message of this.room.events('news')) await this.closeAndStore(message)
  }

  async fail_after_close_in_callback() {
    this.room.on('news', this.closeAndStore)
    await this.stage.sleep(this.lastsMs)
    throw new DatabaseError('cannot store') // an ordered room only logs the callback's error
  }

  workOrExit = async message => {
    try {
      await this.work(message)
    } catch {
      await this.net.close()
      await this.stage.exit()
    }
  }

  async exit_in_callback() {
    this.room.on('news', this.workOrExit)
    await this.stage.sleep(this.lastsMs)
  }

  async exit_in_loop() {
    this.closeAfter(this.stage.sleep(this.lastsMs))
    for await (const message of this.room.events('news')) await this.workOrExit(message)
  }

  async exit_after_break() {
    for await (const message of this.room.events('news')) {
      await this.closeAndStore(message)
      break
    }
    await this.stage.exit()
  }

  exit_at_rejection() {
    return this.fail_after_close_in_loop().catch(this.stage.exit)
  }

  async fail_later() {
    await this[this.run.first]()
    throw new DatabaseError('cannot store a summary')
  }

  async kill_after_close() {
    for await (const message of this.room.events('news')) {
      await this.closeAndStore(message)
      await this.stage.kill()
    }
  }

  // --- listeners that miss events ---

  async late_callback() {
    await this.synced()
    this.room.on('news', this.store)
    if (this.run.reads_history) this.room.history('news').forEach(this.store)
  }

  // --- applications that are no workers ---

  /** The result is the number of events that it had to read. */
  async publish() {
    await this.synced()
    const count = this.room.history('news').length
    await this.room.emit('other', '')
    await this.room.flush()
    return count
  }

  async history() {
    await this.synced()
    this.room.history()
  }

  async history_of_rooms() {
    const rooms = []
    while (rooms.length < this.run.rooms) rooms.push(await this.stage.join(rooms.length))
    while (!rooms.every(room => room.synced)) await this.stage.sleep(200)
    return Math.min(...rooms.map(room => room.history().length))
  }

  async remove_callback() {
    const take = message => {
      this.room.off('news', take)
      this.store(message)
    }
    this.room.on('news', take)
    await this.synced()
  }

  async leave_loop() {
    for await (const message of this.room.events('news')) {
      await this.work(message)
      break
    }
    await this.synced()
    await this.net.close()
  }

  async next_live() {
    await this.synced()
    for (let i = 0; i < 2; i++) {
      const publishing = this.stage.publish(1)
      for await (const message of this.room.events('news')) {
        this.store(message)
        await publishing
        await this.stage.publish(1) // it waits for this loop, which does not want it
        await this.stage.sleep(1000)
        break
      }
      await this.stage.publish(1) // no loop is there
      await this.stage.sleep(1000)
    }
    await this.net.close()
  }
}
