/** The clients of bench/documents.py: documents.js BENCHMARK CLUSTER SRPNODE_URL Y_WEBSOCKET_URL */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import WebSocketPolyfill from 'ws'
import { WebsocketProvider } from 'y-websocket'
import { Doc as RivalDoc, encodeStateAsUpdate } from 'yjs'
import { randomOf } from '../../../web/sim/world.js'
import { Encryption } from '../../../web/src/node.js'
import { Doc, SrpProvider } from '../../../web/yjs-bundle.js' // each library has its own copy of Yjs

const EDITS = 260_000
const [AGED_EDITS, AGED_LENGTH] = [1_000_000, 50_000]
const BURST_EDITS = 500
const PASTE_BYTES = 2_000_000
const EDITORS = 40
const RUNS = 5

const [benchmark, cluster, peers, rivalUrl] = process.argv.slice(2)
const clusterId = await Encryption.createClusterId(cluster)
const password = await Encryption.createId()
const libraries = {
  srpnode: {
    open: title => new SrpProvider(title, new Doc(), { clusterId, peers, password }),
    save: provider => until(() => provider.saved),
    async measure({ room }) {
      let [page, bytes] = [null, 0]
      do {
        page = await room.courier.reader.archive.page({ op: 'read', after: page?.cursor })
        for (const { size } of page.records) bytes += size
      } while (page.more)
      return bytes
    }
  },
  'y-websocket': {
    open: title =>
      new WebsocketProvider(rivalUrl, title, new RivalDoc(), {
        WebSocketPolyfill,
        disableBc: true
      }),
    measure: ({ doc }) => encodeStateAsUpdate(doc).length, // its server holds the same document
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

/**
 * Runs of typed and deleted characters at random places.
 * @param {(length: number) => number} deletingPart  of the runs, at this length of the text
 */
async function type(text, edits, deletingPart) {
  const random = randomOf(1)
  for (let i = 0, at = 0, isDeleting = false; i < edits; i++) {
    if (random() < 0.02) at = Math.floor(random() * text.length)
    if (random() < 0.05) isDeleting = random() < deletingPart(text.length)
    if (isDeleting && at) text.delete(--at, 1)
    else text.insert(at++, String.fromCharCode(97 + 26 * random()))
    if (i % BURST_EDITS === 0) await sleep(10)
  }
}

/** Writes a document with `edit`, and measures how it opens. */
async function writeAndOpen({ open, save, measure }, title, edit) {
  const writer = open(title)
  await until(() => writer.synced)
  await edit(writer.doc.getText())
  await save(writer)
  await writer.destroy()
  const [whole, shown, synced, sizes] = [`${writer.doc.getText()}`, [], [], []]
  for (let run = 0; run < RUNS; run++) {
    const [startMs, reader] = [performance.now(), open(title)]
    await until(() => reader.doc.getText().length === whole.length)
    shown.push(performance.now() - startMs)
    await until(() => reader.synced)
    synced.push(performance.now() - startMs)
    if (`${reader.doc.getText()}` !== whole) throw new Error('the reader has another text')
    sizes.push(await measure(reader))
    await reader.destroy()
  }
  const size = `${whole.length} characters in ${Math.max(...sizes)} bytes`
  return `${size}; text ${describe(shown)}; synced ${describe(synced)}`
}

const benchmarks = {
  open: library => writeAndOpen(library, 'long', text => type(text, EDITS, () => 0.3)),

  /** A text that is edited for long without growing, and a new one of the same length. */
  async aged(library) {
    const edit = text => type(text, AGED_EDITS, length => (length < AGED_LENGTH ? 0.3 : 0.7))
    const aged = await writeAndOpen(library, 'aged', edit)
    const fresh = await writeAndOpen(library, 'new', text =>
      text.insert(0, 'x'.repeat(AGED_LENGTH))
    )
    return `${aged}\n  new: ${fresh}`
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
