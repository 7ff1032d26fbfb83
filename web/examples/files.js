/** Files from page to page, and to examples/file_transfer.py in a terminal. */

import { Encryption } from '../dist/srpnode.js'
import { enter, showNotice, visitor } from './room.js'

const list = document.getElementById('files')
const drop = document.getElementById('drop')
const { room, nameOf } = await enter('srpnode files')
const ours = new Map() // {offer, file, row}, by idOf()
const theirs = new Map() // rows with their `senders`, by idOf()

const idOf = ({ sha256, name }) => `${sha256} ${name}`

const sizeOf = bytes =>
  bytes < 1e6 ? `${Math.ceil(bytes / 1e3)} kB` : `${(bytes / 1e6).toFixed(1)} MB`

/** A line of the list: its text, and a place for what comes behind. */
function addLine(name, size, ...more) {
  const line = document.createElement('li')
  const text = document.createElement('div')
  const detail = document.createElement('p')
  detail.className = 'faint'
  detail.textContent = sizeOf(size)
  text.append(name, detail)
  line.append(text, ...more)
  list.prepend(line)
  return { line, detail, text }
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

// --- giving ---

/** Files with equal contents share one server. */
async function serve(sha256, { readable, writable, peer }) {
  const copies = [...ours.values()].filter(({ offer }) => offer.sha256 === sha256)
  const { file, row } = copies.at(-1)
  let news = `the transfer to ${nameOf(peer)} was interrupted`
  try {
    await withProgress(row, file.size, file.stream(), bytes => bytes.pipeTo(writable))
    if ((await new Response(readable).text()) === 'ok') news = `${nameOf(peer)} has the file`
  } finally {
    for (const copy of copies) copy.row.detail.append(` · ${news}`)
  }
}

async function give(file) {
  const sha256 = await hashOf(file)
  const offer = { name: file.name, from: visitor.name, size: file.size, sha256 }
  if (ours.has(idOf(offer))) return
  const isServed = [...ours.values()].some(each => each.offer.sha256 === sha256)
  if (!isServed) room.startServer(sha256, stream => serve(sha256, stream))
  const row = addLine(file.name, file.size)
  row.detail.append(' · offered to everybody here')
  ours.set(idOf(offer), { offer, file, row })
  await room.stream('offer', offer)
}

room.on('#join', peer => ours.forEach(({ offer }) => peer.emit('offer', offer)))

// --- taking ---

room.on('offer', message => {
  const offer = message.json()
  const peer = room.peers.get(message.peerId)
  if (!message.verified || !peer) return
  if (!theirs.has(idOf(offer))) theirs.set(idOf(offer), addOffer(offer))
  const row = theirs.get(idOf(offer))
  row.senders.set(peer, offer.from ?? nameOf(peer))
  showSenders(row)
})

room.on('#leave', peer => {
  for (const row of theirs.values()) {
    const name = row.senders.get(peer)
    if (row.senders.delete(peer)) showSenders(row, name)
  }
})

function addOffer(offer) {
  const button = document.createElement('button')
  const [from, problem] = ['span', 'p'].map(tag => document.createElement(tag))
  const row = { ...addLine(offer.name, offer.size, button), button, from, senders: new Map() }
  row.detail.append(from)
  row.text.append(problem)
  problem.className = 'faint alarm'
  button.textContent = 'Get'
  button.ariaLabel = `Get ${offer.name}`
  button.onclick = async () => {
    button.remove()
    for (const [peer, name] of row.senders) {
      problem.textContent = ''
      try {
        return await take(peer, offer, row)
      } catch (error) {
        problem.textContent = `The transfer from ${name} failed: ${error.message}`
      }
    }
    row.line.append(button)
  }
  return row
}

function showSenders({ senders, from, button }, left) {
  from.textContent = senders.size
    ? ` · from ${[...senders.values()].join(', ')}`
    : ` · ${left} left`
  button.hidden = !senders.size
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
  const link = document.createElement('a')
  link.href = URL.createObjectURL(whole)
  link.download = offer.name
  link.textContent = 'Save'
  row.detail.append(' · ', link)
  link.click()
}

// --- choosing ---

function choose(file, isFolder) {
  const refuse = reason => showNotice(`“${file.name}” is not offered: ${reason}`)
  if (isFolder) refuse('it is a folder. Drop its files, or a ZIP archive of it.')
  else give(file).catch(error => refuse(error.message))
}

drop.querySelector('input').focus()
drop.querySelector('input').onchange = ({ target }) => {
  for (const file of target.files) choose(file)
  target.value = ''
}
drop.ondragover = event => {
  event.preventDefault()
  drop.className = 'over'
}
drop.ondragleave = () => {
  drop.className = ''
}
drop.ondrop = event => {
  event.preventDefault()
  drop.className = ''
  for (const item of event.dataTransfer.items) {
    if (item.kind === 'file') choose(item.getAsFile(), item.webkitGetAsEntry()?.isDirectory)
  }
}
