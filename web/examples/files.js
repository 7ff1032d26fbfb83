/** Files from page to page, and to examples/file_transfer.py in a terminal. */

import { Encryption } from '../dist/srpnode.js'
import { guardDoubleClicks, keepFocus } from './focus.js'
import { enter, showNotice, visitor } from './room.js'

const list = document.getElementById('files')
const drop = document.getElementById('drop')
// The browser would open a dropped file in place of this page, also while it connects.
onFileDrag('dragover', event => event.preventDefault())
onFileDrag('drop', event => event.preventDefault())
const { room, nameOf } = await enter('srpnode files')
const ours = new Map() // {offer, file, row}, by idOf()
const theirs = new Map() // rows with their `senders`, by idOf()
const withdrawn = new Map() // the last line of ours that is no longer offered, by its name
const served = new Set() // hashes, because files with equal contents share one server
const received = new Map() // the URL of each file that has arrived, by its hash

const idOf = ({ sha256, name }) => `${sha256} ${name}`

const sizeOf = bytes =>
  bytes < 1e6 ? `${Math.ceil(bytes / 1e3)} kB` : `${(bytes / 1e6).toFixed(1)} MB`

/** Listens on the whole page, because a drop easily misses the box. */
function onFileDrag(type, listener) {
  addEventListener(type, event => event.dataTransfer.types.includes('Files') && listener(event))
}

/** Files with one name and different contents get numbers, so that their lines differ. */
function chooseVersion({ name, sha256 }) {
  const namesakes = [...list.children].map(line => line.dataset).filter(it => it.name === name)
  const equal = namesakes.find(it => it.sha256 === sha256)
  return Number(equal?.version ?? 1 + Math.max(0, ...namesakes.map(it => it.version)))
}

/** A line of the list: its text, and a place for what comes behind. */
function addLine({ name, size, sha256 }, ...more) {
  const version = chooseVersion({ name, sha256 })
  const line = document.createElement('li')
  Object.assign(line.dataset, { name, sha256, version })
  const text = document.createElement('div')
  const detail = document.createElement('p')
  detail.className = 'faint'
  detail.textContent = sizeOf(size)
  const title = version > 1 ? `${name} (${version})` : name
  text.append(title, detail)
  line.append(text, ...more)
  list.prepend(line)
  return { line, detail, text, title }
}

const hashOf = async blob => Encryption.createId(new Uint8Array(await blob.arrayBuffer()))

/** Shows a progress bar in a line while `consume` reads the stream. */
async function withProgress({ text }, size, readable, consume) {
  const bar = Object.assign(document.createElement('progress'), { max: size, value: 0 })
  bar.ariaLabel = 'Transferred'
  const transform = (chunk, controller) => {
    if (bar.value + chunk.length > size) throw new Error('the file is larger than offered')
    bar.value += chunk.length
    controller.enqueue(chunk)
  }
  text.append(bar)
  try {
    return await consume(readable.pipeThrough(new TransformStream({ transform })))
  } finally {
    bar.remove()
  }
}

addEventListener('beforeunload', event => list.querySelector('progress') && event.preventDefault())

// --- giving ---

const listCopies = sha256 => [...ours.values()].filter(({ offer }) => offer.sha256 === sha256)

async function serve(sha256, { readable, writable, peer }) {
  // One changed copy must not spoil the others. A single one is checked only after a failure.
  if (listCopies(sha256).length > 1) await withdrawChanged(listCopies(sha256))
  const copies = listCopies(sha256)
  if (!copies.length) return writable.abort()
  const { file, row } = copies.at(-1)
  let isTaken = false
  try {
    isTaken = await withProgress(row, file.size, file.stream(), async bytes => {
      await bytes.pipeTo(writable)
      return (await new Response(readable).text()) === 'ok'
    })
  } finally {
    const name = nameOf(peer)
    const news = isTaken ? `${name} has the file` : `the transfer to ${name} was interrupted`
    for (const copy of copies) copy.row.detail.append(` · ${news}`)
    if (!isTaken) await withdrawChanged(copies)
  }
}

/** Some browsers refuse to read a file that has changed, and others read its new contents. */
async function withdrawChanged(copies) {
  for (const copy of copies) {
    const sha256 = await hashOf(copy.file).catch(() => null)
    if (sha256 !== copy.offer.sha256 && ours.get(idOf(copy.offer)) === copy) await withdraw(copy)
  }
}

async function withdraw({ offer, row }) {
  ours.delete(idOf(offer))
  withdrawn.get(offer.name)?.remove()
  withdrawn.set(offer.name, row.line)
  row.detail.className = 'faint alarm'
  row.detail.textContent = 'No longer offered: the file was changed or removed. Choose it again.'
  await room.stream('withdrawn', offer)
}

/** A file that was edited and chosen again replaces its earlier offer. */
async function dropEarlier({ name, sha256 }) {
  const isEarlier = ({ offer }) => offer.name === name && offer.sha256 !== sha256
  await withdrawChanged([...ours.values()].filter(isEarlier))
  withdrawn.get(name)?.remove()
  withdrawn.delete(name)
}

async function give(file) {
  const sha256 = await hashOf(file)
  const offer = { name: file.name, from: visitor.name, size: file.size, sha256 }
  await dropEarlier(offer)
  if (!served.has(sha256)) room.startServer(sha256, stream => serve(sha256, stream))
  served.add(sha256)
  const row = ours.get(idOf(offer))?.row ?? addLine(offer)
  if (!ours.has(idOf(offer))) row.detail.append(' · offered to everybody here')
  ours.set(idOf(offer), { offer, file, row })
  await room.stream('offer', offer)
}

room.on('#join', peer => ours.forEach(({ offer }) => peer.emit('offer', offer)))

// --- taking ---

room.on('offer', message => {
  const offer = message.json()
  const peer = room.peers.get(message.peerId)
  if (!message.verified || !peer) return
  dropReplaced(offer)
  if (!theirs.has(idOf(offer))) theirs.set(idOf(offer), addOffer(offer))
  const row = theirs.get(idOf(offer))
  row.senders.set(peer, offer.from ?? nameOf(peer))
  showOffer(row)
})

room.on('withdrawn', message => {
  const row = theirs.get(idOf(message.json()))
  if (!message.verified || !row) return
  dropSender(row, room.peers.get(message.peerId), 'has changed or removed the file')
  row.problem.hidden = !row.senders.size // it advises another try
})

room.on('#leave', peer => theirs.forEach(row => dropSender(row, peer, 'left')))

/** A new offer replaces the lines of its name that have nothing to get or save. */
function dropReplaced({ name }) {
  for (const [id, { offer, senders, isBusy, line }] of theirs) {
    if (offer.name !== name || senders.size || isBusy || received.has(offer.sha256)) continue
    line.remove()
    theirs.delete(id)
  }
}

function dropSender(row, peer, reason) {
  if (!row.senders.has(peer)) return
  row.ending = `${row.senders.get(peer)} ${reason}`
  row.senders.delete(peer)
  showOffer(row)
}

function addOffer(offer) {
  const [button, link, from, problem] = ['button', 'a', 'span', 'p'].map(tag =>
    document.createElement(tag)
  )
  const line = addLine(offer, button)
  const row = { ...line, offer, button, link, from, problem, senders: new Map(), isBusy: false }
  row.detail.append(from)
  row.text.append(problem)
  problem.className = 'faint alarm'
  Object.assign(link, { textContent: 'Save', className: 'button quiet', download: offer.name })
  button.textContent = 'Get'
  button.ariaLabel = `Get ${row.title}`
  button.onclick = async () => {
    row.isBusy = true
    showOffer(row)
    await takeFromAnybody(row)
    row.isBusy = false
    // The new offer may have come before this transfer failed.
    const isOffered = each => each.offer.name === offer.name && each.senders.size
    if ([...theirs.values()].some(isOffered)) dropReplaced(offer)
    theirs.forEach(showOffer)
  }
  return row
}

/** A file that has arrived can be saved under each name that was offered with its contents. */
function showOffer({ offer, senders, ending, isBusy, from, button, link }) {
  from.textContent = senders.size ? ` · from ${[...senders.values()].join(', ')}` : ` · ${ending}`
  button.hidden = isBusy || !senders.size
  if (!received.has(offer.sha256)) return
  link.href = received.get(offer.sha256)
  button.replaceWith(link)
}

async function takeFromAnybody(row) {
  for (const [peer, name] of row.senders) {
    Object.assign(row.problem, { textContent: '', hidden: false })
    try {
      return await take(peer, row.offer, row)
    } catch (error) {
      row.problem.textContent = `The transfer from ${name} failed: ${error.message}`
    }
  }
}

async function download(peer, offer, row) {
  try {
    const { readable, writable } = await peer.openConnection(offer.sha256)
    const blob = await withProgress(row, offer.size, readable, bytes => new Response(bytes).blob())
    return { whole: blob, writable }
  } catch (cause) {
    throw new Error('it was interrupted. Try again while the file is offered.', { cause })
  }
}

async function take(peer, offer, row) {
  const { whole, writable } = await download(peer, offer, row)
  const isRight = (await hashOf(whole)) === offer.sha256
  // A terminal ends after this answer. The file is ours even if the sender has left already.
  new Blob([isRight ? 'ok' : '']).stream().pipeTo(writable).catch(console.warn)
  if (!isRight) throw new Error('the file that arrived is not the one that was offered.')
  received.set(offer.sha256, URL.createObjectURL(whole))
  showOffer(row)
  row.link.click()
}

// --- choosing ---

function choose(file, isFolder) {
  const refuse = reason => showNotice(`“${file.name}” is not offered: ${reason}`)
  if (isFolder) refuse('it is a folder. Drop its files, or a ZIP archive of it.')
  else give(file).catch(error => refuse(error.message))
}

keepFocus()
guardDoubleClicks()
drop.querySelector('input').focus()
drop.querySelector('input').onchange = ({ target }) => {
  for (const file of target.files) choose(file)
  target.value = ''
}
onFileDrag('dragover', () => drop.classList.add('over'))
onFileDrag('dragleave', () => drop.classList.remove('over'))
onFileDrag('drop', ({ dataTransfer }) => {
  drop.classList.remove('over')
  for (const item of dataTransfer.items) {
    if (item.kind === 'file') choose(item.getAsFile(), item.webkitGetAsEntry()?.isDirectory)
  }
})
