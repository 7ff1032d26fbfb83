/** A chat room for pages, and for examples/chat.py in a terminal. */

import { compareMessages } from '../dist/srpnode.js'
import { enter, visitor } from './room.js'

const PAGE_MESSAGES = 50
const NEAR_PX = 100
const RETRY_MS = 5000

const talk = document.getElementById('talk')
const scroller = talk.closest('main')
const say = /** @type {HTMLFormElement} */ (document.getElementById('say'))
const { room, nameOf } = await enter('srpnode chat', PAGE_MESSAGES)
const announced = new Set() // members
const shown = [] // {message, line}, in the order that every member sees
let mayLoadOlder = true

function show(kind, who, text, ms = Date.now(), before = null) {
  const line = document.createElement('li')
  const time = document.createElement('time')
  const author = document.createElement('b')
  line.className = kind
  time.textContent = new Date(ms).toLocaleTimeString([], { timeStyle: 'short' })
  author.textContent = who
  if (kind === 'news') line.append(text)
  else line.append(author, text, time)
  const belowPx = scroller.scrollHeight - scroller.scrollTop
  const isAtEnd = belowPx < scroller.clientHeight + NEAR_PX
  talk.insertBefore(line, before)
  if (before || isAtEnd) scroller.scrollTop = scroller.scrollHeight - belowPx
  return line
}

/** Events arrive in any order, and some of them twice: live, and on a page of older ones. */
function showSaid(message) {
  const at = shown.findLastIndex(each => compareMessages(each.message, message) <= 0)
  if (!message.verified || (at >= 0 && !compareMessages(shown[at].message, message))) return
  try {
    const said = message.json()
    const kind = said.visitor === visitor.id ? 'mine' : ''
    const line = show(kind, said.name, said.text, message.sentMs, shown[at + 1]?.line)
    shown.splice(at + 1, 0, { message, line })
  } catch (error) {
    console.warn('ignoring a malformed message:', error)
  }
}

async function loadOlder() {
  while (mayLoadOlder && room.synced && scroller.scrollTop < NEAR_PX) {
    mayLoadOlder = false
    try {
      const older = await room.older(PAGE_MESSAGES)
      older.filter(({ event }) => event === 'said').forEach(showSaid)
      mayLoadOlder = older.length > 0
      if (!mayLoadOlder) room.history('said').forEach(showSaid) // of clients without history
    } catch (error) {
      show('news', '', `older messages did not load: ${error.message}`)
      setTimeout(() => (mayLoadOlder = true), RETRY_MS)
    }
  }
}

room.on('said', showSaid)
room.history('said').forEach(showSaid)
room.on('#synced', loadOlder)
scroller.onscroll = loadOlder

room.on('#join', peer => {
  peer.on('whisper', message => show('', `${nameOf(peer)}, to you alone`, String(message)))
  peer.on('name', message => {
    if (!announced.has(peer)) show('news', '', `${message} is here`)
    announced.add(peer)
  })
})

room.on('#leave', peer => announced.delete(peer) && show('news', '', `${nameOf(peer)} left`))

room.on('#undelivered', ({ event, value, reason }) => {
  if (event !== 'whisper') return
  show('news', '', `“${new TextDecoder().decode(value)}” may not have arrived: ${reason}`)
})

say.line.focus()
say.onsubmit = async () => {
  const { id: self, name } = visitor
  const line = say.line.value.trim()
  say.reset()
  if (!line) return
  scroller.scrollTop = scroller.scrollHeight
  const [, to, whispered] = line.match(/^\/(\S+)\s+(.*)/s) ?? []
  const peer = [...announced].findLast(each => nameOf(each) === to)
  if (!to) {
    try {
      const [id] = await room.emit('said', { name, text: line, visitor: self })
      showSaid(room.history('said').findLast(({ packetId }) => `${packetId}` === `${id}`))
    } catch (error) {
      show('news', '', error.message)
    }
  } else if (peer) {
    show('mine', name, `${whispered} (to ${to} alone)`)
    await peer.emit('whisper', whispered)
  } else {
    show('news', '', `nobody here is called ${to}`)
  }
}
