/** The page behind the link of `srpnode send`. `make web` bundles it as dist/receive.js. */

import { Download, needsArchive } from './download.js'
import { isFinished, noteFinished } from './finished.js'
import { findStorage } from './storage.js'
import { join, readTicket } from './ticket.js'
import { Interrupted, Wire } from './wire.js'

const [HOST_MS, RESUME_MS, REFRESH_MS] = [60_000, 600_000, 1000]
const HINT_MS = 5000
const [ROWS_MAX, FRUITLESS_MAX] = [1000, 3]
const SAVED = 'It is saved. You can close this page.'
const DOWNLOADED = 'Your browser puts it into your downloads. Then you can close this page.'
const USED = 'This browser has already received these files. Look in your downloads.'
const TAKEN = 'Another browser has already received these files.'
const ENDS =
  'A link usually ends with its first download. To get the files again, ask for a new one.'
const UNITS = ['B', 'kB', 'MB', 'GB', 'TB', 'PB']

/**
 * @typedef {import('./wire.js').Entry} Entry
 * @typedef {Awaited<ReturnType<typeof join>>} Guest
 */

const $ = id => document.getElementById(id)
const ticket = location.hash.slice(1)

/** @param {string} text  Control characters could disguise the extension of a name. */
const printable = text => text.replace(/[\p{Cc}\p{Bidi_Control}]/gu, '_')

/** @param {string} stage */
const isAt = stage => $('transfer').className === stage

/** @param {number} bytes */
function amount(bytes) {
  const power = Math.floor(Math.log10(bytes || 1) / 3)
  return `${(bytes / 1000 ** power).toFixed(power && 1)} ${UNITS[power]}`
}

/** @param {number} seconds */
function duration(seconds) {
  if (seconds < 60) return `${Math.ceil(seconds)} s`
  return seconds < 5400 ? `${Math.round(seconds / 60)} min` : `${(seconds / 3600).toFixed(1)} h`
}

/**
 * @param {'offered' | 'receiving' | 'received' | 'failed'} stage
 * @param {{title: string, state: string, detail?: string}} texts
 */
function show(stage, { title, state, detail = '' }) {
  $('transfer').className = stage
  document.title = $('title').textContent = title
  $('state').textContent = printable(state)
  $('detail').textContent = detail
  $('progress').hidden = stage !== 'receiving'
  $('save').hidden = true
}

/**
 * @param {string} label
 * @param {() => unknown} act
 */
function showButton(label, act) {
  Object.assign($('save'), { textContent: label, onclick: act, hidden: false }).focus()
}

/**
 * @param {Error} error
 * @param {() => unknown} retry
 */
function showFailure(error, retry) {
  show('failed', { title: 'Nothing was saved', state: error.message })
  showButton('Try again', retry)
}

/** @param {Entry[]} entries */
function list(entries) {
  const rank = entry => (entry.kind === 'omitted' ? 1 : 2) * entry.path.includes('/')
  const shown = [...entries].sort((one, other) => rank(one) - rank(other)).slice(0, ROWS_MAX)
  const rows = shown.map(({ path, kind, size, text }) => {
    const detail = { file: amount(size), link: `link to ${text}`, omitted: `left out: ${text}` }
    return [path, detail[kind] ?? kind].map(printable)
  })
  if (entries.length > ROWS_MAX) rows.push([`and ${entries.length - ROWS_MAX} more`, ''])
  const items = rows.map(([path, textContent]) => {
    const item = document.createElement('li')
    item.append(Object.assign(document.createElement('bdi'), { textContent: path }))
    item.append(Object.assign(document.createElement('span'), { textContent }))
    return item
  })
  $('files').replaceChildren(...items)
  $('files').hidden = !items.length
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
    const left = `${duration(Math.max(0, total - value) / speed)} left`
    const state = speed > 0 ? `${amount(speed)}/s, ${left}` : 'waiting for the sender'
    $('detail').textContent = `${amount(value)} of ${amount(total)}, ${state}`
    Object.assign($('progress'), { max: total || 1, value })
    before = value
    beforeMs = Date.now()
  }
  refresh()
  return setInterval(refresh, REFRESH_MS)
}

/**
 * @param {Guest['dial']} dial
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
 * @param {Guest} guest
 * @param {import('./storage.js').Storage} storage
 * @param {{name: string, total: number, entries: Entry[]}} offer
 */
async function save(guest, storage, offer) {
  const { name, total, entries } = offer
  let sink, timer
  $('save').hidden = true
  try {
    sink = await storage.open(name)
    const download = new Download(sink, entries)
    show('receiving', { title: `Receiving ${name}`, state: 'Keep this page open.' })
    timer = followProgress(download, total)
    await fetchAll(guest.dial, download, sink)
    noteFinished(ticket)
    guest.room.emit('received', '').catch(() => {}) // the node keeps it for other browsers
    const leftOut = download.leftOut.length
    list(download.leftOut)
    show('received', {
      title: `Received ${name}`,
      state: storage.place ? DOWNLOADED : SAVED,
      detail: `${amount(download.received)}, SHA-256 verified${leftOut ? `, ${leftOut} left out` : ''}`
    })
  } catch (error) {
    if (sink || error.name !== 'AbortError') showFailure(error, () => save(guest, storage, offer))
    else showButton('Save', () => save(guest, storage, offer)) // the user closed the file picker
    await sink?.abort()
  } finally {
    clearInterval(timer)
  }
}

/** @param {string} state */
function showFinished(state) {
  if (isAt('waiting')) show('received', { title: 'Already received', state, detail: ENDS })
}

/** A finished link also looks for its sender, which may serve more than one download. */
async function main() {
  if (isFinished(ticket)) showFinished(USED)
  setTimeout(() => isAt('waiting') && ($('detail').textContent = ENDS), HINT_MS)
  const guest = await join(readTicket(ticket))
  guest.room.on('received', () => showFinished(TAKEN))
  const wire = new Wire(await guest.dial(HOST_MS))
  show('offered', { title: 'Receive files', state: 'Reading the list of files …' })
  const [entries, storage] = await Promise.all([wire.readListing(), findStorage()])
  await wire.conclude(['hello', { preview: true }])
  const files = entries.filter(entry => entry.kind === 'file')
  const total = files.reduce((sum, file) => sum + file.size, 0)
  const isArchive = needsArchive(entries)
  const title = entries.slice(1).every(it => it.path.includes('/')) ? entries[0].path : 'files'
  const name = printable(title).replace(/^\./, '_') + (isArchive ? '.zip' : '')
  const limit = () =>
    `This browser can receive up to ${amount(storage.limitBytes)}, ${storage.place}.`
  if (isArchive) list(entries.filter(entry => entry.path !== title))
  if (total > storage.limitBytes) {
    throw new Error(`${limit()} For ${amount(total)}, pass this link to \`srpnode receive\`.`)
  }
  const count = `${files.length} file${files.length === 1 ? '' : 's'}`
  const detail = storage.limitBytes < Infinity ? limit() : ''
  show('offered', { title: name, state: `${count}, ${amount(total)}`, detail })
  showButton('Save', () => save(guest, storage, { name, total, entries }))
}

addEventListener('hashchange', () => location.reload())
addEventListener('beforeunload', event => {
  if (isAt('receiving')) event.preventDefault()
})
main().catch(error => isAt('received') || showFailure(error, () => location.reload()))
