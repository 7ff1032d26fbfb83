/** Files from page to page, and to examples/file_transfer.py in a terminal. */

import { Encryption } from '../dist/srpnode.js'
import { enter, visitor } from './room.js'

const list = document.getElementById('files')
const drop = document.getElementById('drop')
const { room, nameOf } = await enter('srpnode files')
const ours = new Map() // offers, by hash
const theirs = new Map() // who offers each file, and its row, by hash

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

async function give(file) {
  const sha256 = await hashOf(file)
  if (ours.has(sha256)) return
  const row = addLine(file.name, file.size)
  row.detail.append(' · offered to everybody here')
  room.startServer(sha256, async ({ readable, writable, peer }) => {
    await withProgress(row, file.size, file.stream(), bytes => bytes.pipeTo(writable))
    const isConfirmed = (await new Response(readable).text()) === 'ok'
    if (isConfirmed) row.detail.append(` · ${nameOf(peer)} has the file`)
  })
  ours.set(sha256, { name: file.name, from: visitor.name, size: file.size, sha256 })
  await room.stream('offer', ours.get(sha256))
}

room.on('#join', peer => ours.forEach(offer => peer.emit('offer', offer)))

// --- taking ---

room.on('offer', message => {
  const offer = message.json()
  const peer = room.peers.get(message.peerId)
  if (!message.verified || !peer || theirs.has(offer.sha256)) return
  const button = document.createElement('button')
  button.textContent = 'Get'
  button.ariaLabel = `Get ${offer.name}`
  const row = addLine(offer.name, offer.size, button)
  const sender = offer.from ?? nameOf(peer)
  row.detail.append(` · from ${sender}`)
  theirs.set(offer.sha256, { peer, sender, button, ...row })
  button.onclick = () => {
    button.remove()
    take(peer, offer, row).catch(error => {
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

async function take(peer, offer, row) {
  const { readable, writable } = await peer.openConnection(offer.sha256)
  const whole = await withProgress(row, offer.size, readable, bytes => new Response(bytes).blob())
  const isRight = (await hashOf(whole)) === offer.sha256
  await new Blob([isRight ? 'ok' : '']).stream().pipeTo(writable) // a terminal may end now
  if (!isRight) throw new Error('the file that arrived is not the one that was offered')
  const link = document.createElement('a')
  link.href = URL.createObjectURL(whole)
  link.download = offer.name
  link.textContent = 'Save'
  row.detail.append(' · ', link)
  link.click()
}

// --- choosing ---

drop.querySelector('input').focus()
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
