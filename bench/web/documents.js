/** The clients of bench/documents.py: documents.js BENCHMARK CLUSTER SRPNODE_URL Y_WEBSOCKET_URL */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import WebSocketPolyfill from 'ws'
import { WebsocketProvider } from 'y-websocket'
import { Doc as RivalDoc } from 'yjs'
import { randomOf } from '../../web/sim/world.js'
import { Encryption } from '../../web/src/node.js'
import { Doc, SrpProvider } from '../../web/yjs-bundle.js' // each library has its own copy of Yjs

const EDITS = 260_000
const BURST_EDITS = 500
const PASTE_BYTES = 2_000_000
const EDITORS = 40
const RUNS = 5

const [benchmark, cluster, peers, rivalUrl] = process.argv.slice(2)
const clusterId = await Encryption.createClusterId(cluster)
const libraries = {
  srpnode: {
    open: title => new SrpProvider(title, new Doc(), { clusterId, peers }),
    save: provider => until(() => provider.saved)
  },
  'y-websocket': {
    open: title =>
      new WebsocketProvider(rivalUrl, title, new RivalDoc(), { WebSocketPolyfill, disableBc: true }),
    // It confirms nothing, so wait until its socket answers a ping that follows the update.
    // Its server closes a socket whose backlog takes 30 s; the next socket sends the rest.
    async save(provider) {
      await until(() => provider.synced)
      const isAnswered = await new Promise(resolve => {
        provider.ws.once('close', () => resolve(false))
        provider.ws.once('pong', () => resolve(true)).ping()
      })
      if (!isAnswered) await libraries['y-websocket'].save(provider)
    }
  }
}

/** @param {() => unknown} isDone */
async function until(isDone) {
  while (!isDone()) await sleep(2)
}

/** @param {number[]} times */
function describe(times) {
  times.sort((a, b) => a - b)
  return `median ${times[times.length >> 1].toFixed()} ms, slowest ${times.at(-1).toFixed()} ms`
}

const benchmarks = {
  /** Runs of typed and deleted characters at random places, which leave about 100 000. */
  async open({ open, save }) {
    const [writer, random] = [open('long'), randomOf(1)]
    const text = writer.doc.getText()
    await until(() => writer.synced)
    for (let i = 0, at = 0, isDeleting = false; i < EDITS; i++) {
      if (random() < 0.02) at = Math.floor(random() * text.length)
      if (random() < 0.05) isDeleting = random() < 0.3
      if (isDeleting && at) text.delete(--at, 1)
      else text.insert(at++, String.fromCharCode(97 + 26 * random()))
      if (i % BURST_EDITS === 0) await sleep(10)
    }
    await save(writer)
    await writer.destroy()
    const [whole, shown, synced] = [`${text}`, [], []]
    for (let run = 0; run < RUNS; run++) {
      const [startMs, reader] = [performance.now(), open('long')]
      await until(() => reader.doc.getText().length === whole.length)
      shown.push(performance.now() - startMs)
      await until(() => reader.synced)
      synced.push(performance.now() - startMs)
      if (`${reader.doc.getText()}` !== whole) throw new Error('the reader has another text')
      await reader.destroy()
    }
    return `text ${describe(shown)}; synced ${describe(synced)}`
  },

  async paste({ open, save }) {
    const times = []
    for (let run = 0; run < RUNS; run++) {
      const [writer, image] = [open(`paste-${run}`), new Uint8Array(randomBytes(PASTE_BYTES))]
      await until(() => writer.synced)
      const startMs = performance.now()
      writer.doc.getArray().push([image])
      await save(writer)
      times.push(performance.now() - startMs)
      await writer.destroy()
    }
    return `saved ${describe(times)}`
  },

  /** All editors share one process and one link, so they take turns: ten changes a second. */
  async crowd({ open }) {
    const [editors, delays] = [[], []]
    while (editors.push(open('crowd')) < EDITORS) await until(() => editors.at(-1).synced)
    await until(() => editors.every(({ synced }) => synced))
    for (const { doc } of editors) {
      doc.getMap().observe(({ keysChanged, target, transaction }) => {
        if (transaction.local) return
        for (const key of keysChanged) delays.push(performance.now() - target.get(key))
      })
    }
    const before = process.cpuUsage()
    for (const { awareness, doc } of editors) {
      doc.getMap().set(`${doc.clientID}`, performance.now())
      awareness.setLocalState({ hasEdited: true })
      await sleep(100)
    }
    await sleep(900)
    const seen = editors.flatMap(({ awareness }) => [...awareness.getStates().values()])
    const cursors = seen.filter(state => state.hasEdited).length - EDITORS
    await until(() => delays.length === EDITORS * (EDITORS - 1))
    const { user, system } = process.cpuUsage(before)
    const cost = `${((user + system) / 1000 / EDITORS).toFixed()} ms of CPU for each editor`
    await Promise.all(editors.map(editor => editor.destroy()))
    return `${delays.length} changes, ${describe(delays)}; ${cursors} cursors; ${cost}`
  }
}

process.setMaxListeners(2 * EDITORS)
for (const [name, library] of Object.entries(libraries)) {
  console.log(`${benchmark}, ${name}: ${await benchmarks[benchmark](library)}`)
}
process.exit(0)
