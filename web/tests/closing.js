/** Pages that close their network while listeners work. */

const TIMEOUT_MS = 3_600_000 // a listener that waits for itself fails the test

const sleep = ms => new Promise(resolve => setTimeout(resolve, ms))

/** Each gets a room with the events 'slow' and 'other' on their way, and closes its network. */
const programs = {
  async outside({ startSlow, close }) {
    await startSlow()
    await close()
  },

  inside({ room, startSlow, close }) {
    const started = startSlow()
    return new Promise(done =>
      room.on('other', async () => {
        await started
        await sleep(0)
        done(await close())
      })
    )
  },

  /** The work that calls close() has outlived its callback. */
  unawaited({ room, startSlow, close }) {
    const started = startSlow()
    return new Promise(done => room.on('other', () => void started.then(close).then(done)))
  },

  async loop({ room, close }) {
    for await (const message of room.events('other')) {
      await sleep(message.length)
      return await close()
    }
  }
}

/**
 * Returns the steps of a program until its network is closed, and whether close() has warned.
 * The slow callback works for `slowMs` after the call of close().
 */
export async function runProgram({ script, program, peers, slowMs }) {
  const { Encryption, network } = await import(script)
  const clusterId = await Encryption.createClusterId('closing')
  const sharedKey = await Encryption.createSharedKey()
  const net = await network({ clusterId, peers, direct: false })
  const other = await network({ clusterId, peers, direct: false })
  const room = await net.subcluster({ sharedKey })
  const theirs = await other.subcluster({ sharedKey })
  theirs.on('#join', peer => ['slow', 'other'].forEach(event => peer.emit(event, '')))

  const steps = []
  const closing = Promise.withResolvers()
  const startSlow = () =>
    new Promise(started =>
      room.on('slow', async () => {
        started()
        await closing.promise
        await globalThis.scheduler?.yield?.()
        await sleep(slowMs)
        steps.push('slow')
      })
    )
  const close = async () => {
    closing.resolve()
    await net.close(TIMEOUT_MS)
    steps.push('closed')
  }
  const { warn } = console
  let warns = false
  console.warn = text => (warns ||= text.includes('close() stops waiting'))
  await programs[program]({ room, startSlow, close })
  const outcome = { steps: [...steps], warns }
  console.warn = warn
  await other.close(0)
  return outcome
}
