/** The page behind the link of `srpnode send`. `make web` bundles it as dist/receive.js. */

import { Download, needsArchive } from './download.js'
import { findStorage } from './storage.js'
import { join, readTicket } from './ticket.js'
import { Interrupted, Wire } from './wire.js'

const [HOST_MS, RESUME_MS, REFRESH_MS] = [60_000, 600_000, 1000]
const [ROWS_MAX, FRUITLESS_MAX] = [1000, 3]
const UNITS = ['B', 'kB', 'MB', 'GB', 'TB', 'PB']

/**
 * @typedef {import('./wire.js').Entry} Entry
 * @typedef {Awaited<ReturnType<typeof join>>} Dial
 */

const $ = id => document.getElementById(id)

/** @param {string} text  Control characters could disguise the extension of a name. */
const printable = text => text.replace(/[\p{Cc}\p{Bidi_Control}]/gu, '_')

/** @param {number} bytes */
function amount(bytes) {
  const power = Math.floor(Math.log10(bytes || 1) / 3)
  return `${(bytes / 1000 ** power).toFixed(power && 1)} ${UNITS[power]}`
}

/** @param {string | Error} state */
function show(state) {
  $('state').classList.toggle('alarm', state instanceof Error)
  $('state').textContent = printable(state.message ?? state)
}

/** @param {Entry[]} entries */
function list(entries) {
  const rank = entry => (entry.kind === 'omitted' ? 1 : 2) * entry.path.includes('/')
  const shown = [...entries].sort((one, other) => rank(one) - rank(other)).slice(0, ROWS_MAX)
  const rows = shown.map(({ path, kind, size, text }) => {
    const detail = { file: amount(size), link: `link to ${text}`, omitted: `left out: ${text}` }
    return printable(`${path} (${detail[kind] ?? kind})`)
  })
  if (entries.length > ROWS_MAX) rows.push(`and ${entries.length - ROWS_MAX} more`)
  const item = textContent => Object.assign(document.createElement('li'), { textContent })
  $('files').replaceChildren(...rows.map(item))
}

/**
 * @param {Download} download
 * @param {number} total
 */
function followProgress(download, total) {
  let [before, beforeMs] = [0, Date.now()]
  const refresh = () => {
    const value = download.received
    const speed = Math.ceil((1000 * (value - before)) / (Date.now() - beforeMs))
    const state = speed > 0 ? `${amount(speed)}/s` : 'waiting for the sender'
    show(`${amount(value)} of ${amount(total)}, ${state}`)
    Object.assign($('progress'), { hidden: false, max: total || 1, value })
    before = value
    beforeMs = Date.now()
  }
  refresh()
  return setInterval(refresh, REFRESH_MS)
}

/**
 * @param {Dial} dial
 * @param {Download} download
 * @param {import('./storage.js').Sink} sink
 */
async function fetchAll(dial, download, sink) {
  for (let fruitless = 0; ;) {
    const before = download.received
    const wire = new Wire(await dial(before ? RESUME_MS : HOST_MS))
    try {
      await download.attempt(wire)
      await sink.close()
      return await wire.conclude('done')
    } catch (error) {
      await wire.conclude({ error: error.message })
      fruitless = download.received > before ? 0 : fruitless + 1
      if (!(error instanceof Interrupted) || fruitless === FRUITLESS_MAX) throw error
    }
  }
}

/**
 * @param {Dial} dial
 * @param {import('./storage.js').Storage} storage
 * @param {{name: string, total: number, entries: Entry[]}} offer
 */
async function save(dial, storage, { name, total, entries }) {
  let sink, timer
  $('save').hidden = true
  try {
    sink = await storage.open(name)
    const download = new Download(sink, entries)
    timer = followProgress(download, total)
    await fetchAll(dial, download, sink)
    const leftOut = download.leftOut.length
    if (leftOut) list(download.leftOut)
    show(`Received ${name}, SHA-256 verified${leftOut ? `, ${leftOut} left out` : ''}.`)
  } catch (error) {
    if (sink || error.name !== 'AbortError') show(error)
    $('save').hidden = false
    await sink?.abort()
  } finally {
    clearInterval(timer)
    $('progress').hidden = true
  }
}

async function main() {
  const dial = await join(readTicket(location.hash.slice(1)))
  const wire = new Wire(await dial(HOST_MS))
  const [entries, storage] = await Promise.all([wire.readListing(), findStorage()])
  await wire.conclude(['hello', { preview: true }])
  const files = entries.filter(entry => entry.kind === 'file')
  const total = files.reduce((sum, file) => sum + file.size, 0)
  const isArchive = needsArchive(entries)
  const title = entries.slice(1).every(it => it.path.includes('/')) ? entries[0].path : 'files'
  const name = printable(title).replace(/^\./, '_') + (isArchive ? '.tar' : '')
  list(entries)
  if (storage.limitBytes < Infinity) {
    const limit = amount(storage.limitBytes)
    $('limit').textContent = `This browser can receive up to ${limit}, ${storage.place}.`
  }
  if (total > storage.limitBytes) {
    throw new Error(`${amount(total)} is too much here: pass this link to \`srpnode receive\`.`)
  }
  show(`${name}: ${files.length} file${files.length === 1 ? '' : 's'}, ${amount(total)}`)
  $('save').onclick = () => save(dial, storage, { name, total, entries })
  $('save').hidden = false
}

addEventListener('hashchange', () => location.reload())
main().catch(show)
