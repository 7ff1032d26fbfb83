/**
 * A messenger. A person is a public key, and each conversation is a group (group.js).
 * Invitations arrive in our inbox. Accepted ones move to a list that only we can read and write.
 * A photo has a room of its own, so only those who look download it, and its author can erase it.
 */

import { Encryption, network } from 'srpnode'
import { offerCopy } from './copy.js'
import { FROM_LOG, Group, fromHex, toHex } from './group.js'
import { findPeers, showError, showNotice, visitor } from './room.js'

const KEY = /^[\da-f]{64}$/

const $ = id => document.getElementById(id)
const element = (tag, properties, ...children) => {
  const made = Object.assign(document.createElement(tag), properties)
  made.append(...children)
  return made
}
const button = (text, action) => element('button', { onclick: () => attempt(action) }, text)
const idOf = ({ admin, key }) => admin + key
const isKey = text => typeof text === 'string' && KEY.test(text)

let unfinished = 0
addEventListener('beforeunload', event => unfinished && event.preventDefault())
addEventListener('error', ({ error }) => showError(error))

/** Runs an action of the user, which waits while we are offline. */
async function attempt(action) {
  unfinished++
  try {
    await action()
  } catch (error) {
    showNotice(error.message)
  }
  unfinished--
}

// Without `state`, because its outbox would send a line under an outdated key after a restart.
const item = name => `messenger${location.search} ${name}`
const seed = (localStorage[item('seed')] ??= await Encryption.createId())
const signingKeys = await Encryption.createKeyPair(seed)
const me = toHex(signingKeys.publicKey)
const clusterId = await Encryption.createClusterId('srpnode messenger')
const net = await network({ clusterId, peers: await findPeers(), signingKeys, direct: false })
const listKey = await Encryption.createSharedKey(`list ${seed}`)
const inbox = await net.inbox(net.publicKey, { ordered: true })
const list = await net.subcluster({ key: listKey, writer: net.publicKey, ...FROM_LOG })

/** @type {Map<string, Promise<Group>>} by idOf() */
const joined = new Map()
/** @type {Map<Group, HTMLElement>} with their buttons */
const groups = new Map()
/** @type {WeakMap<import('srpnode').Message, HTMLElement>} */
const bubbles = new WeakMap()
/** @type {(import('./group.js').Address & {cursor: string})[]} unanswered, oldest first */
const invitations = []
let current

// --- conversations ---

function follow(address) {
  const show = group => {
    const open = button('', () => select(group))
    groups.set(group, open)
    $('chats').append(element('li', {}, open))
    group.addEventListener('change', () => draw(group))
    group.addEventListener('error', ({ error }) => showError(error))
    group.addEventListener('warning', ({ error }) => showError(error))
    return group
  }
  if (!joined.has(idOf(address))) joined.set(idOf(address), Group.join(net, address).then(show))
  return joined.get(idOf(address))
}

list.on('added', message => attempt(() => follow(message.json())))
list.on('hidden', async message => {
  const group = await joined.get(String(message))?.catch(() => {})
  joined.delete(String(message))
  groups.get(group)?.parentElement.remove()
  groups.delete(group)
  group?.leave()
  if (group === current) select()
})
function showState() {
  const textContent = `your key is ${me.slice(0, 8)}`
  if (list.synced) Object.assign($('state'), { className: 'faint', textContent })
}
list.on('#synced', showState)
list.on('#error', showError)
net.on('#offline', showError).on('#ready', showState)

// Anybody can write to an inbox, so an invitation waits there and costs no room until it is accepted.
inbox.on('#message', letter => {
  const { key } = read(letter)
  if (isKey(key)) invitations.push({ admin: toHex(letter.author), key, cursor: letter.cursor })
  else if (!invitations.length) attempt(() => eraseLetters(letter.cursor))
  drawInvitation()
})
inbox.on('#gap', () => {}).on('#error', () => {}) // another device has emptied it; the list reports

/** An accepted invitation must first be safe in the list. */
async function eraseLetters(through) {
  await list.flush(Infinity)
  await inbox.erase({ through })
}

async function answer(count, accepts) {
  const { cursor, ...address } = invitations.splice(0, count).at(-1)
  drawInvitation()
  if (accepts) await list.emit('added', address)
  await eraseLetters(cursor)
}

function drawInvitation() {
  const [first, second] = invitations
  $('invitations').hidden = !first
  if (!first) return
  const row = element('li', {}, `${first.admin.slice(0, 8)} invites you. `)
  const offer = (text, count, accepts) => row.append(button(text, () => answer(count, accepts)))
  offer('Accept', 1, true)
  offer('Decline', 1, false)
  if (second) offer(`Decline all ${invitations.length}`, invitations.length, false)
  $('invitations').replaceChildren(row)
}

async function invite(group, person) {
  await group.invite(person)
  const theirs = await net.inbox(fromHex(person))
  await theirs.emit('invitation', { key: group.address.key })
  await theirs.flush(Infinity)
}

async function writeTo(person) {
  const address = { admin: me, key: toHex(await Encryption.createSharedKey()) }
  const group = await follow(address)
  await invite(group, person)
  await list.emit('added', address)
  select(group)
}

// --- photos ---

const joinPhoto = (key, writer, how) =>
  net.subcluster({ key: fromHex(key), writer, presence: false, ...how })

async function sendPhoto(group, file) {
  const photo = toHex(await Encryption.createSharedKey())
  const room = await joinPhoto(photo, net.publicKey)
  try {
    await room.emit('photo', await file.arrayBuffer())
    await room.flush(Infinity)
  } finally {
    room.leave()
  }
  await group.say({ name: $('name').value, text: file.name, photo })
}

/** Downloads a photo, or erases it without a download. */
async function visitPhoto(key, author, frame, erases) {
  const room = await joinPhoto(key, author, erases ? { latest: 0 } : {})
  let shown = element('i', {}, 'This photo was erased.')
  room.on('photo', bytes => {
    const src = URL.createObjectURL(new Blob([bytes]))
    shown = element('img', { src, alt: 'The photo', onload: () => URL.revokeObjectURL(src) })
  })
  try {
    if (!room.synced) await room.once('#synced')
    if (erases) await room.erase()
  } finally {
    room.leave()
  }
  frame.replaceChildren(shown)
}

// --- the page ---

/** Others may send anything. */
function read(message) {
  try {
    return { ...message.json() }
  } catch {
    return {}
  }
}

/** Anybody can choose any name, so the start of the key goes with it. */
function nameOf(group, person) {
  const line = group.lines.findLast(({ author }) => toHex(author) === person)
  const { name } = line ? read(line) : {}
  return `${typeof name === 'string' ? name.slice(0, 40) : ''} ${person.slice(0, 8)}`.trim()
}

function createBubble(group, line) {
  const [{ text, photo }, author] = [read(line), toHex(line.author)]
  const time = new Date(line.sentMs).toLocaleTimeString([], { timeStyle: 'short' })
  const bubble = element('li', { className: author === me ? 'mine' : '' })
  bubble.append(element('b', {}, nameOf(group, author)), typeof text === 'string' ? text : '')
  bubble.append(element('time', {}, time))
  if (isKey(photo)) {
    const frame = element('div')
    const visit = erases => () => visitPhoto(photo, line.author, frame, erases)
    bubble.append(frame, button('Show', visit(false)))
    if (author === me) bubble.append(button('Erase', visit(true)))
  }
  return bubbles.set(line, bubble).get(line)
}

/** Leaves the elements that stay where they are, so that focus and screen readers keep calm. */
function arrange(parent, wanted) {
  for (const child of [...parent.children]) if (!wanted.includes(child)) child.remove()
  wanted.forEach(
    (child, i) => parent.children[i] === child || parent.insertBefore(child, parent.children[i])
  )
}

function draw(group) {
  if (!groups.has(group)) return
  const { address, isMember, lines, members } = group
  const others = members.filter(member => member !== me)
  const theirs = lines.filter(({ author }) => toHex(author) !== me)
  const seen = item(`read ${idOf(address)}`)
  if (group === current && !document.hidden && theirs.length > (localStorage[seen] ?? 0)) {
    localStorage[seen] = theirs.length
  }
  const unread = theirs.length - (localStorage[seen] ?? 0)
  const title = others.map(member => nameOf(group, member)).join(', ') || 'Only you'
  groups.get(group).textContent = unread > 0 ? `${title} (${unread} unread)` : title
  groups.get(group).ariaCurrent = String(group === current)
  if (group !== current) return

  const isAdmin = address.admin === me
  const describe = member => {
    const remove = button('Remove', () => group.remove(member))
    return element('li', {}, nameOf(group, member), isAdmin ? remove : '')
  }
  const people = isMember ? others.map(describe) : [element('li', {}, 'You were removed.')]
  if (people.map(each => each.textContent).join('') !== $('people').textContent) {
    $('people').replaceChildren(...people)
  }
  const last = $('talk').lastChild
  arrange(
    $('talk'),
    lines.map(line => bubbles.get(line) ?? createBubble(group, line))
  )
  if ($('talk').lastChild !== last) $('talk').lastChild?.scrollIntoView()
  $('add').hidden = !isAdmin
  $('say').hidden = !isMember
}

function select(group) {
  current = group
  $('details').hidden = !group
  $('add').hidden = $('say').hidden = true
  $('talk').replaceChildren()
  for (const each of groups.keys()) draw(each)
  $('say').line.focus()
}

$('name').value = localStorage[item('name')] ??= visitor.name
$('name').onchange = () => (localStorage[item('name')] = $('name').value)
$('second').href = `?${crypto.getRandomValues(new Uint32Array(1))}#${me}`
offerCopy($('invite'), () => `${location.origin}${location.pathname}#${me}`)
document.onvisibilitychange = () => draw(current)
onhashchange = () => ($('start').link.value = location.hash.slice(1))
onhashchange()

$('start').onsubmit = ({ submitter }) =>
  attempt(async () => {
    const person = $('start').link.value.trim().split('#').pop()
    if (!isKey(person) || person === me) throw new Error("That is not another person's link.")
    $('start').reset()
    await (submitter === $('add') ? invite(current, person) : writeTo(person))
  })
$('say').onsubmit = () => {
  const text = $('say').line.value.trim()
  $('say').reset()
  if (!text) return
  const waiting = element('p', { className: 'faint' }, `sending “${text}” …`)
  $('say').before(waiting)
  attempt(async () => {
    await current.say({ name: $('name').value, text }).catch(error => {
      waiting.textContent = `“${text}” was not sent.`
      throw error
    })
    waiting.remove()
  })
}
$('attach').onclick = () => $('photo').click()
$('photo').onchange = () => {
  const [file] = $('photo').files
  $('photo').value = ''
  if (file) attempt(() => sendPhoto(current, file))
}
$('leave').onclick = () => attempt(() => list.emit('hidden', idOf(current.address)))
