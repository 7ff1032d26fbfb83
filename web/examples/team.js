/**
 * A team chat on join(): lines are events, the title is a value, names and typing are presence,
 * and photos are attachments.
 */

import { join } from '../dist/srpnode.js'
import { offerCopy } from './copy.js'
import { guardDoubleClicks, keepFocus } from './focus.js'
import { keepAboveKeyboard } from './keyboard.js'
import {
  $,
  arrange,
  askToErase,
  attempt,
  button,
  checkPhoto,
  element,
  explainDelay,
  showProblem,
  toImage,
  watchUser
} from './messenger/dom.js'
import { chooseRoom, halt, visitor } from './room.js'
import { Unsent, createLine as createUnsent } from './unsent.js'

const PAGE_LINES = 50
const NEAR_PX = 100
const TYPING_MS = 3000
const NAME_LETTERS = 40
const TITLE_LETTERS = 80
const REMOVED = 'This photo was removed.'
const PATIENT = { timeoutMs: Infinity } // the call outlasts an outage

// A state is one person in this browser, with an ID and unsent lines.
const isSecond = new URLSearchParams(location.search).has('second')
const state = isSecond ? 'team chat, second person' : 'team chat'
const { key: secret, peers: server } = await chooseRoom()
// A room with a chosen name is public, and chooseRoom() tells the visitor so.
const room = await join(server, 'hello', secret, { state, public: true }).catch(halt)

// Any member can send any data, so the page checks what it shows.
const textOf = value => (typeof value === 'string' ? value : '')
const nameOf = data => textOf(data?.name).slice(0, NAME_LETTERS) || 'Guest'

$('second').search = isSecond ? '' : 'second'
offerCopy($('invite'), () => new URL(location.pathname + location.hash, location.href).href)
keepAboveKeyboard($('scroller'))
keepFocus()
guardDoubleClicks()

room.onStatus(({ ok, code, message }) => {
  $('state').classList.toggle('alarm', !ok && code !== 'connecting')
  $('state').textContent = code === 'offline' ? 'offline: your lines will be sent later' : message
})

// --- the title ---

// Unlike queue(), updateValue() does not outlast the page, so the page keeps a new title itself.
const unsentTitles = new Unsent(`title ${room.fingerprint}`)
let savedTitle
let newTitle // until the server has it
let renaming = Promise.resolve()

/** A title is `{text, typedMs}`, or only a text. */
const timeOf = title => (Number.isSafeInteger(title?.typedMs) ? title.typedMs : 0)

function showTitle() {
  const text = textOf(newTitle?.text ?? savedTitle?.text ?? savedTitle)
  document.title = text.trim().slice(0, TITLE_LETTERS) || 'Team chat'
  $('title').textContent = document.title
  $('unsaved').hidden = !newTitle
}

/** The title that was typed last wins, and not the one that arrives last. */
async function storeIfNewer({ text, typedMs }) {
  const choose = stored => (timeOf(stored) < typedMs ? { text, typedMs } : stored)
  const options = { ...PATIENT, allowExpired: true }
  const { data } = await room.updateValue('title', choose, options)
  if (data.text === text) return
  showProblem(new Error(`“${text}” was not saved, because somebody has renamed the chat since.`))
}

async function saveTitle(title) {
  try {
    if (title === newTitle) await storeIfNewer(title)
  } catch (error) {
    if (error.name === 'UnknownOutcomeError') return await saveTitle(title)
    throw error
  } finally {
    unsentTitles.forget(title.id)
    if (title === newTitle) newTitle = undefined
    showTitle()
  }
}

function rename(title) {
  newTitle = title
  unsentTitles.keep(title)
  showTitle()
  renaming = renaming.then(() => attempt(() => saveTitle(title)))
}

room.onValue('title', value => {
  savedTitle = value?.data
  showTitle()
})
unsentTitles.list().forEach(rename)

$('rename').onclick = () => {
  $('newTitle').value = $('title').textContent
  $('renamer').showModal()
  $('newTitle').select()
}
$('keepTitle').onclick = () => $('renamer').close()
$('renaming').onsubmit = () => {
  // A clock can be wrong, so a title is also later than those that its author has seen.
  const typedMs = Math.max(Date.now(), timeOf(savedTitle) + 1, timeOf(newTitle) + 1)
  rename({ ...createUnsent($('newTitle').value), typedMs })
}

// --- names and typing ---

let typingTimer

function announce(typing = false) {
  room.setPresence({ name: visitor.name, typing })
  clearTimeout(typingTimer)
  if (typing) typingTimer = setTimeout(() => announce(), TYPING_MS)
}

function saveName() {
  localStorage[state] = visitor.name
  announce()
}

visitor.name = localStorage[state] ?? visitor.name
$('name').value = visitor.name
$('name').onchange = saveName
$('line').oninput = () => announce($('line').value !== '')
saveName()

room.onMembers(members => {
  const others = members.filter(({ id }) => id !== room.client.id).map(each => each.presence)
  const typing = others.filter(presence => presence?.typing).map(nameOf)
  const verb = typing.length > 1 ? 'are' : 'is'
  $('people').replaceChildren(...others.map(presence => element('li', {}, nameOf(presence))))
  $('typing').textContent = typing.length ? `${typing.join(', ')} ${verb} typing …` : ''
})

// --- lines ---

let shown = new Map() // the element of each line, by its ID
let mayHaveOlder = true

function createLine({ id, author, data, time }) {
  const dateStyle = time.toDateString() === new Date().toDateString() ? undefined : 'medium'
  return element(
    'li',
    { className: author === room.client.id ? 'mine' : '' },
    element('b', {}, nameOf(data)),
    data?.photo ? createPhoto(data.photo, id) : textOf(data?.text),
    element('time', {}, time.toLocaleString([], { dateStyle, timeStyle: 'short' })),
    element('small', {}, 'not sent yet')
  )
}

/** An event `removed` follows the line that it names, and counts only from that line's author. */
function markRemovedPhotos(events) {
  const byId = new Map(events.map(event => [event.id, event]))
  for (const { author, data } of events.filter(({ name }) => name === 'removed')) {
    if (byId.get(data?.line)?.author !== author) continue
    shown
      .get(data.line)
      ?.querySelector('.photo')
      ?.replaceWith(element('div', {}, REMOVED))
  }
}

/** The view follows new lines only at the end, and stays in place when older lines arrive. */
function showLines(events) {
  const scroller = $('scroller')
  const belowPx = scroller.scrollHeight - scroller.scrollTop
  const isAtEnd = belowPx < scroller.clientHeight + NEAR_PX
  const said = events.filter(({ name }) => name === 'said')
  const hasGrownAbove = !shown.has(said[0]?.id)
  shown = new Map(said.map(event => [event.id, shown.get(event.id) ?? createLine(event)]))
  for (const { id, pending } of said) shown.get(id).classList.toggle('unsent', pending)
  markRemovedPhotos(events)
  arrange($('talk'), [...shown.values()])
  $('older').hidden = !mayHaveOlder || events.length < PAGE_LINES
  if (isAtEnd || hasGrownAbove) scroller.scrollTop = scroller.scrollHeight - belowPx
}

const lines = room.watch(['said', 'removed'], showLines, { latest: PAGE_LINES })

async function showOlder() {
  const older = await lines.older(PAGE_LINES, PATIENT)
  mayHaveOlder = older.length === PAGE_LINES
  $('older').hidden = !mayHaveOlder
}

function say(data) {
  $('scroller').scrollTop = $('scroller').scrollHeight
  return room.queue('said', { name: visitor.name, ...data })
}

async function sendLine() {
  const text = $('line').value.trim()
  $('say').reset()
  $('line').focus()
  announce()
  try {
    if (text) await say({ text })
  } catch (error) {
    if (error.name === 'StillQueuedError') throw error
    $('line').value ||= text // the user may be typing the next line
    throw new Error(`“${text}” was not sent: ${error.message}`, { cause: error })
  }
}

$('older').onclick = () => attempt(showOlder)
$('say').onsubmit = () => attempt(sendLine)

// --- photos ---

function createProgress() {
  const bar = element('progress', { ariaLabel: 'Progress of the photo' })
  return { bar, onProgress: (done, total) => (bar.value = done / (total || 1)) }
}

async function sendPhoto(file) {
  await checkPhoto(file)
  const { bar, onProgress } = createProgress()
  const cancelling = new AbortController()
  const { signal } = cancelling
  const cancel = button('Cancel', () => cancelling.abort(), 'link')
  const label = element('small', {}, `“${file.name}” is not sent yet: keep this page open.`)
  const row = $('uploads').appendChild(element('p', {}, label, bar, cancel))
  try {
    await say({ photo: await room.upload(file, { ...PATIENT, onProgress, signal }) })
  } catch (error) {
    if (signal.aborted) return
    if (error.name === 'StillQueuedError') throw error
    throw new Error(`“${file.name}” was not sent: ${error.message}`, { cause: error })
  } finally {
    row.remove()
  }
}

/** Only those who ask download a photo. */
function createPhoto(reference, lineId) {
  async function show() {
    const hasMovedOn = watchUser()
    const { bar, onProgress } = createProgress()
    frame.append(bar)
    try {
      const file = await room.download(reference, { ...PATIENT, onProgress })
      showButton.replaceWith(await toImage(file))
      if (!hasMovedOn()) frame.scrollIntoView({ block: 'nearest' })
    } catch (error) {
      if (error.code !== 'gone') throw error
      frame.replaceChildren('This photo has expired or was removed.')
    } finally {
      bar.remove()
    }
  }

  async function remove() {
    if (!(await askToErase('Remove'))) return
    const delay = 'Removing the photo waits for the server: keep this page open.'
    await explainDelay(delay, () => room.removeUpload(reference, PATIENT))
    await room.queue('removed', { line: lineId })
  }

  const sizeMb = Number.isFinite(reference.size) ? Math.ceil(reference.size / 1e5) / 10 : '?'
  const showButton = button(`Show photo (${sizeMb} MB)`, show)
  const isOurs = reference.author === room.client.id
  const frame = element(
    'div',
    { className: 'photo' },
    showButton,
    isOurs ? button('Remove', remove) : ''
  )
  return frame
}

$('attach').onclick = () => $('photo').click()
$('photo').onchange = () => {
  const [file] = $('photo').files
  $('photo').value = ''
  if (file) attempt(() => sendPhoto(file))
}
