/** Files from page to page, and to examples/file_transfer.py in a terminal. */

import { Encryption } from '../dist/srpnode.js'
import { enter } from './room.js'

const PART_BYTES = 50_000
const AGAIN_MS = 1000 // older peers are best effort: offers and requests are repeated for them
const AT_ONCE = 4 // parts on their way
const OPEN_MS = 3000 // for a byte stream, before direct messages carry the file
const TRIES = 30

const list = document.getElementById('files')
const drop = document.getElementById('drop')
const { room, name: ownName } = await enter('srpnode files')
/** @type {Map<string, {bytes: Uint8Array, offer: object, row: HTMLElement, takers: WeakMap}>} */
const ours = new Map() // by hash
const theirs = new Map() // who offers each file, and its row, by hash
let taken = Promise.resolve() // one file after the other: parts do not tell theirs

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

// --- giving ---

async function give(file) {
  const bytes = new Uint8Array(await file.arrayBuffer())
  const sha256 = await Encryption.createId(bytes)
  const parts = Math.ceil(bytes.length / PART_BYTES)
  const { detail, text } = addLine(file.name, bytes.length)
  detail.textContent += ' · offered to everybody here'
  const offer = { name: file.name, from: ownName, size: bytes.length, parts, sha256 }
  ours.set(sha256, { bytes, offer, row: text, takers: new WeakMap() })
  await room.stream('offer', offer)
}

/**
 * Shows how many parts a member has. The sender may leave when it has all of them.
 * @param {{offer: object, row: HTMLElement, takers: WeakMap}} file
 * @param {import('../src/api.js').Peer} peer
 * @param {number} parts
 */
function showProgress({ offer, row, takers }, peer, parts) {
  if (!takers.has(peer)) takers.set(peer, row.appendChild(document.createElement('p')))
  const share = parts < offer.parts ? `${Math.floor((100 * parts) / offer.parts)} %` : 'the file'
  takers.get(peer).className = 'faint'
  takers.get(peer).textContent = `${peer.peerId.slice(0, 8)} has ${share}`
}

/** @param {{readable: ReadableStream, writable: WritableStream, peer: any}} stream */
async function serve({ readable, writable, peer }) {
  const file = ours.get(await new Response(readable).text())
  const writer = writable.getWriter()
  for (let part = 0; part < file.offer.parts; part++) {
    showProgress(file, peer, part)
    await writer.write(file.bytes.subarray(part * PART_BYTES, (part + 1) * PART_BYTES))
  }
  await writer.close()
}

const hasStreams = origin !== 'null' // not in a frame of host/
if (hasStreams) room.startServer('file', serve)

room.on('ask', async message => {
  const { part, sha256 } = message.json()
  // A terminal does not say which file it wants: it takes the first.
  const file = ours.get(sha256) ?? [...ours.values()][0]
  const peer = room.peers.get(message.peerId)
  if (!message.verified || !peer || !(part >= 0 && part <= file?.offer.parts)) return
  showProgress(file, peer, part)
  if (part === file.offer.parts) return
  const head = new Uint8Array(4)
  new DataView(head.buffer).setUint32(0, part)
  const data = new Uint8Array(
    await new Blob([
      head,
      file.bytes.subarray(part * PART_BYTES, (part + 1) * PART_BYTES)
    ]).arrayBuffer()
  )
  await peer.emit('part', data)
})

function offerTo(peer) {
  for (const { offer } of ours.values()) peer.emit('offer', offer)
}

room.on('#join', offerTo)
setInterval(() => {
  for (const peer of room.peers.values()) if (!peer.reliable) offerTo(peer)
}, AGAIN_MS)

// --- taking ---

room.on('offer', message => {
  const offer = message.json()
  const peer = room.peers.get(message.peerId)
  if (!message.verified || !peer || theirs.has(offer.sha256)) return
  const button = document.createElement('button')
  button.textContent = 'Get'
  const row = addLine(offer.name ?? 'A file from a terminal', offer.size, button)
  const sender = offer.from ?? peer.peerId.slice(0, 8)
  row.detail.append(` · from ${sender}`)
  theirs.set(offer.sha256, { peer, sender, button, ...row })
  button.onclick = () => {
    button.remove()
    taken = taken
      .then(() => take(peer, offer, row))
      .catch(error => {
        row.detail.textContent = error.message
        row.line.append(button)
      })
  }
})

room.on('#leave', left => {
  for (const [sha256, { peer, sender, button, detail }] of theirs) {
    if (peer !== left) continue
    theirs.delete(sha256)
    button.hidden = true
    detail.append(` · ${sender} left`)
  }
})

async function take(peer, offer, { text, detail }) {
  const bar = document.createElement('progress')
  bar.max = offer.parts
  text.append(bar)
  const progress = done => {
    bar.value = done
  }
  const parts = await streamParts(peer, offer, progress)
    .catch(() => fetchParts(peer, offer, progress))
    .finally(() => bar.remove())
  const whole = new Blob(parts)
  if ((await Encryption.createId(new Uint8Array(await whole.arrayBuffer()))) !== offer.sha256) {
    throw new Error('the file that arrived is not the one that was offered')
  }
  await peer.emit('ask', { part: offer.parts, sha256: offer.sha256 }) // a terminal may end now
  const link = document.createElement('a')
  link.href = URL.createObjectURL(whole)
  link.download = offer.name ?? 'file'
  link.textContent = 'Save'
  detail.append(' · ', link)
  link.click()
}

/**
 * Reads the file from a byte stream. Only a page with a direct path can serve one.
 * @param {import('../src/api.js').Peer} peer
 * @param {{sha256: string, size: number}} offer
 * @param {(parts: number) => void} progress
 */
async function streamParts(peer, { sha256, size }, progress) {
  const { readable, writable } = await peer.openConnection('file', { timeoutMs: OPEN_MS })
  await new Blob([sha256]).stream().pipeTo(writable)
  const chunks = []
  let bytes = 0
  const write = chunk => {
    bytes += chunk.length
    if (bytes > size) throw new Error('the file is larger than offered')
    chunks.push(chunk)
    progress(bytes / PART_BYTES)
  }
  await readable.pipeTo(new WritableStream({ write }))
  return chunks
}

/** Asks for the parts of a file, a few at a time, again and again until they are here. */
async function fetchParts(peer, { parts: count, sha256 }, progress) {
  const parts = []
  const waiting = new Map() // wakes the request for a part
  let next = 0
  let done = 0
  const arrived = message => {
    const part = new DataView(message.buffer, message.byteOffset).getUint32(0)
    if (parts[part]) return
    parts[part] = message.slice(4)
    progress(++done)
    waiting.get(part)?.()
  }
  const fetchOne = async part => {
    for (let i = 0; i < TRIES && !parts[part] && !peer.isClosed; i++) {
      const woken = new Promise(resolve => {
        waiting.set(part, resolve)
        setTimeout(resolve, AGAIN_MS)
      })
      if (i === 0 || !peer.reliable) await peer.emit('ask', { part, sha256 })
      await woken
    }
    if (!parts[part]) throw new Error(`part ${part + 1} did not come: is the sender still there?`)
  }
  peer.on('part', arrived)
  try {
    await Promise.all(
      Array.from({ length: AT_ONCE }, async () => {
        while (next < count) await fetchOne(next++)
      })
    )
  } finally {
    peer.off('part', arrived)
  }
  return parts
}

// --- choosing ---

drop.querySelector('input').onchange = ({ target }) => [...target.files].forEach(give)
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
  ;[...event.dataTransfer.files].forEach(give)
}
