/** A chat room for pages, and for examples/chat.py in a terminal. */

import { DeliveryError, compareMessages } from '../dist/srpnode.js'
import { keepAboveKeyboard } from './keyboard.js'
import { enter, explainRetention, visitor } from './room.js'
import { Unsent, createLine } from './unsent.js'

const CLUSTER = 'srpnode chat'
const PAGE_MESSAGES = 50
const NEAR_PX = 100
const RETRY_MS = 5000
const WHISPER = /^\/([^\s/]+)\s/ // a path such as /usr/bin is no name

const talk = document.getElementById('talk')
const scroller = talk.closest('main')
const say = /** @type {HTMLFormElement} */ (document.getElementById('say'))
const { room, nameOf } = await enter(CLUSTER, PAGE_MESSAGES)
const announced = new Set() // members
const knownNames = new Set() // also of those who have left or changed their name
const shown = [] // {message, said, line}, in the order that every member sees
const pending = new Set() // {event, value, line}: our lines that nobody has confirmed yet
const unsent = new Unsent(`chat ${room.id}`)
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

/** A line that was sent again is another event with the same content. */
const findShown = ({ id, name, text }) =>
  id && shown.findLast(({ said }) => said.id === id && said.name === name && said.text === text)

/** Events arrive in any order, and some of them twice: live, and on a page of older ones. */
function showSaid(message) {
  const at = shown.findLastIndex(each => compareMessages(each.message, message) <= 0)
  if (!message.verified || (at >= 0 && !compareMessages(shown[at].message, message))) return
  try {
    const said = message.json()
    if (findShown(said)) return
    const kind = said.visitor === visitor.id ? 'mine' : ''
    const line = show(kind, said.name, said.text, message.sentMs, shown[at + 1]?.line)
    shown.splice(at + 1, 0, { message, said, line })
    knownNames.add(String(said.name))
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
keepAboveKeyboard(scroller)
explainRetention(room, CLUSTER)

room.on('#join', peer => {
  peer.on('whisper', message => show('', `${nameOf(peer)}, to you alone`, String(message)))
  peer.on('name', message => {
    if (!announced.has(peer)) show('news', '', `${message} is here`)
    announced.add(peer)
    knownNames.add(String(message))
  })
})

room.on('#leave', peer => announced.delete(peer) && show('news', '', `${nameOf(peer)} left`))

/** Marks our line as unsent until it is confirmed. */
async function track(line, event, value) {
  const sending = { event, value, line }
  const mark = Object.assign(document.createElement('small'), { textContent: 'not sent yet' })
  pending.add(sending)
  line.classList.add('unsent')
  line.append(mark)
  mark.scrollIntoView()
  try {
    await room.flush(Infinity)
  } catch (error) {
    if (!(error instanceof DeliveryError)) throw error
    error.undelivered.forEach(markLost)
  }
  if (!pending.delete(sending)) return
  line.classList.remove('unsent')
  mark.remove()
}

function markLost({ event, value, reason }) {
  const text = new TextDecoder().decode(value)
  const lost = [...pending].find(each => each.event === event && each.value === text)
  if (!pending.delete(lost)) return
  lost.line.classList.add('lost')
  lost.line.lastChild.textContent = `may not have arrived: ${reason}`
}

room.on('#undelivered', markLost)
addEventListener('beforeunload', event => pending.size && event.preventDefault())

async function publish({ id, name, text }) {
  const value = { id, name, text, visitor: visitor.id }
  const [sent] = await room.emit('said', value)
  showSaid(room.history('said').findLast(({ packetId }) => `${packetId}` === `${sent}`))
  await track(findShown(value).line, 'said', JSON.stringify(value))
}

/** The name after the line's first slash. “Ann Lee” comes before “Ann”, even if she has left. */
function findName(text) {
  const names = [...knownNames].filter(name => `${text} `.startsWith(`/${name} `))
  return names.sort((one, other) => one.length - other.length).at(-1) ?? text.match(WHISPER)?.[1]
}

function findRecipient(name) {
  const named = [...announced].filter(peer => nameOf(peer) === name)
  if (named.length > 1) {
    throw new Error(`${named.length} people here are called ${name}. Ask one to change the name.`)
  }
  if (!named.length) {
    const remedy = name.includes(' ')
      ? 'If you mean a shorter name, put only the text after that name in quotes.'
      : 'To send it to everybody, put it in quotes.'
    throw new Error(`nobody here is called ${name}. ${remedy}`)
  }
  return named[0]
}

async function whisper(line) {
  const to = findName(line)
  const peer = findRecipient(to)
  const text = line.slice(`/${to} `.length).trim()
  if (!text) throw new Error(`type your message for ${to} after the name`)
  await peer.emit('whisper', text)
  await track(show('mine', visitor.name, `${text} (to ${to} alone)`), 'whisper', text)
}

async function send(line) {
  unsent.keep(line)
  try {
    await (line.isWhisper ? whisper(line.text) : publish(line))
  } catch (error) {
    show('news', '', `“${line.text}” was not sent: ${error.message}`)
    say.line.value ||= line.text // the user may be typing the next line
  }
  unsent.forget(line.id)
}

/** A whisper is not repeated, because somebody else may have its recipient's name by now. */
function resume(line) {
  if (!line.isWhisper && !WHISPER.test(line.text)) return send(line)
  show('news', '', `“${line.text}” may not have arrived: its page was closed`)
  unsent.forget(line.id)
}

unsent.list().forEach(resume)
say.line.focus()
say.onsubmit = () => {
  const text = say.line.value.trim()
  say.reset()
  if (!text) return
  scroller.scrollTop = scroller.scrollHeight
  const isWhisper = Boolean(findName(text))
  send({ ...createLine(text), name: visitor.name, isWhisper })
}
