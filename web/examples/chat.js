/** A chat room for pages, and for examples/chat.py in a terminal. */

import { enter } from './room.js'

const talk = document.getElementById('talk')
const say = /** @type {HTMLFormElement} */ (document.getElementById('say'))
const { room, name } = await enter('srpnode chat')
const names = new Map() // by peer
const lines = new WeakMap() // by message

const nameOf = peer => names.get(peer) ?? peer.peerId.slice(0, 8)

function show(kind, who, text, ms = Date.now(), before = null) {
  const line = document.createElement('li')
  const time = document.createElement('time')
  const author = document.createElement('b')
  line.className = kind
  time.textContent = new Date(ms).toLocaleTimeString([], { timeStyle: 'short' })
  author.textContent = who
  if (kind === 'news') line.append(text)
  else line.append(author, text, time)
  talk.insertBefore(line, before)
  talk.lastChild.scrollIntoView()
  return line
}

/** Events arrive in any order. The history has them in the order that every member sees. */
function showHistory() {
  let next = null
  for (const message of room.history('said').reverse()) {
    if (message.verified && !lines.has(message)) {
      lines.set(message, null) // a malformed event is tried only once
      const said = message.json()
      const kind = said.name === name ? 'mine' : ''
      lines.set(message, show(kind, said.name, said.text, message.sentMs, next))
    }
    next = lines.get(message) ?? next
  }
}

room.on('said', showHistory)
showHistory()

room.on('#join', peer => {
  peer.on('whisper', message => show('', `${nameOf(peer)}, to you alone`, String(message)))
  peer.on('name', message => {
    if (!names.has(peer)) show('news', '', `${message} is here`)
    names.set(peer, String(message))
  })
  peer.emit('name', name)
})

room.on('#leave', peer => {
  if (names.has(peer)) show('news', '', `${names.get(peer)} left`)
  names.delete(peer)
})

room.on('#undelivered', ({ event, value, reason }) => {
  if (event !== 'whisper') return
  show('news', '', `“${new TextDecoder().decode(value)}” may not have arrived: ${reason}`)
})

say.onsubmit = async () => {
  const line = say.line.value.trim()
  say.reset()
  if (!line) return
  const [, to, whispered] = line.match(/^\/(\S+)\s+(.*)/s) ?? []
  const peer = [...names.keys()].findLast(each => names.get(each) === to)
  if (!to) {
    await room.emit('said', { name, text: line }).catch(error => show('news', '', error.message))
    showHistory()
  } else if (peer) {
    show('mine', name, `${whispered} (to ${to} alone)`)
    await peer.emit('whisper', whispered)
  } else {
    show('news', '', `nobody here is called ${to}`)
  }
}
