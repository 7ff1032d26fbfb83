/**
 * A messenger. A person is a public key, and each conversation is a group (group.js).
 * Invitations arrive in our inbox. Accepted ones move to a list that only we can read and write.
 */

import { Encryption, network } from 'srpnode'
import { offerCopy } from './copy.js'
import { guardDoubleClicks, keepFocus } from './focus.js'
import { FROM_LOG, Group, toHex } from './group.js'
import { keepAboveKeyboard } from './keyboard.js'
import { Conversation, idOf } from './messenger/conversation.js'
import { $, ask, attempt, button, explainDelay, showProblem, watchUser } from './messenger/dom.js'
import { sendInvitation, showInvitations } from './messenger/invitations.js'
import * as people from './messenger/people.js'
import { uploadPhoto } from './messenger/photos.js'
import { describeOutage, findPeers, showError, showNotice } from './room.js'
import { Unsent } from './unsent.js'

const { item, me, myName, nameOf, signingKeys } = people
const PROMPT_MS = 3000
const NO_HISTORY =
  'The messenger needs history. On the server, add an [[application]] with ' +
  'cluster = "srpnode messenger" and history = "forever".'

const report = error => showError(error.code === 'no_history' ? new Error(NO_HISTORY) : error)

// Without `state`, because its outbox would send a line under an outdated key after a restart.
const clusterId = await Encryption.createClusterId('srpnode messenger')
const net = await network({ clusterId, peers: await findPeers(), signingKeys, direct: false })
const listKey = await Encryption.createSharedKey(`list ${people.seed}`)

/** @type {Map<string, Promise<Conversation>>} by idOf() */
const conversations = new Map()
/** @type {Map<string, string>} by idOf(), the person for whom we started a conversation */
const invited = new Map()
/** @type {Map<string, Promise<void>>} by idOf(), groups that get their first members */
const founding = new Map()
/** @type {Promise<unknown>} */
let starting = Promise.resolve()
/** "Write to" until its invitation is sent. The `id` is the key for a new conversation. */
const unsentLinks = new Unsent(item('links'))

// --- conversations ---

const list = await net.subcluster({ key: listKey, writer: net.publicKey, ...FROM_LOG })
list.on('added', message => attempt(() => follow(message.json())))
list.on('hidden', message => drop(String(message)))
list.on('removed', message => applyRemoval(message.json()))
list.on('#synced', showState).on('#error', report)
net.on('#offline', error => showError(new Error(describeOutage(net, error))))
net.on('#ready', showState)
await showInvitations(net, list, {
  has: address => conversations.has(idOf(address)),
  hasInvited: person => [...invited.values()].includes(person),
  hasJoined: admin => [...conversations.keys()].some(id => id.startsWith(admin)),
  add,
  open: address => openWhenReady(follow(address))
})

function showState() {
  if (!list.synced || !net.online) return
  Object.assign($('state'), { className: 'faint', textContent: `online as ${myName()}` })
}

function follow(address) {
  const watch = conversation => {
    conversation.group.addEventListener('error', ({ error }) => report(error))
    conversation.group.addEventListener('warning', ({ error }) => showProblem(error))
    if (history.state?.conversation === id) Conversation.show(conversation) // after a reload
    return conversation
  }
  const id = idOf(address)
  if (address.person) invited.set(id, address.person)
  // Another tab may list a group that we are founding too, and a room has only one reader.
  const join = () => Conversation.join(net, address, { prepareRemoval, storeRemoval }).then(watch)
  if (!conversations.has(id))
    conversations.set(id, Promise.allSettled([founding.get(id)]).then(join))
  return conversations.get(id)
}

async function drop(id) {
  invited.delete(id)
  const conversation = await conversations.get(id)?.catch(() => {})
  conversations.delete(id)
  conversation?.leave()
}

/** An invitation from this person needs our consent again. */
function forgetInvited(person) {
  for (const [id, each] of invited) if (each === person) invited.delete(id)
}

/** Reads every group that may be a twin, because an unread one is not recognized as such. */
async function prepareRemoval(person) {
  if (!list.synced) await list.once('#synced', Infinity)
  forgetInvited(person) // or a twin could be accepted unasked during the removal
  const ids = [...conversations.keys()].filter(id => id.startsWith(me) || id.startsWith(person))
  await Promise.allSettled(ids.map(async id => (await conversations.get(id)).firstRead))
}

/** @param {import('./messenger/conversation.js').Removal} removal */
async function storeRemoval(removal) {
  await list.emit('removed', removal)
  await list.flush(Infinity)
}

/** @param {import('./messenger/conversation.js').Removal} removal */
function applyRemoval({ person, into, ends }) {
  forgetInvited(person)
  const merge = async ([id, end]) => {
    const conversation = await conversations.get(id)
    if (!conversation) return
    conversation.storedMerger = { into, end }
    conversation.draw()
  }
  attempt(() => Promise.all(Object.entries(ends).map(merge)))
}

async function add(address) {
  await follow(address)
  await list.emit('added', address)
  await list.flush(Infinity)
}

/**
 * A conversation that is late gets a button, because the next line would go to the wrong person.
 * @param {Promise<Conversation>} preparing
 */
async function openWhenReady(preparing) {
  const hasMovedOn = watchUser()
  const askedMs = Date.now()
  const conversation = await preparing
  const open = () => Conversation.open(conversation.twins[0])
  if (conversation.twins.includes(Conversation.current)) return
  const isSurprise = Conversation.current && Date.now() - askedMs > PROMPT_MS
  if (!hasMovedOn() && !isSurprise) return open()
  const opener = button('Open', open, 'link')
  const notice = showNotice(`The conversation with ${conversation.title} is ready. `, opener)
  notice.onclick = () => notice.remove()
}

/** Our conversation with this person alone, if we have one. */
async function findConversation(person) {
  if (!list.synced) await list.once('#synced', Infinity)
  const all = await Promise.all(conversations.values())
  await Promise.allSettled(all.map(({ group }) => group.catchUp()))
  return all.find(({ isWritable, others }) => isWritable && others.join() === person)
}

const createGroupKey = async () => toHex(await Encryption.createSharedKey())

async function found(address, members) {
  const group = await Group.join(net, address)
  try {
    await group.catchUp() // another tab may have begun
    for (const member of members) if (!group.members.includes(member)) await group.invite(member)
  } finally {
    group.leave()
  }
}

/** It gets a row only after the server has stored it, so that no line goes into a lost group. */
async function startConversation(address, members) {
  const id = idOf(address)
  if (!conversations.has(id)) founding.set(id, found(address, members))
  await founding.get(id)?.finally(() => founding.delete(id))
  await list.emit('added', address)
  await list.flush(Infinity)
  const conversation = await follow(address)
  await conversation.group.catchUp()
  return conversation
}

async function findOrStart({ id, person }) {
  const existing = await findConversation(person)
  return existing ?? startConversation({ admin: me, key: id, person }, [person])
}

/** @param {(preparing: Promise<Conversation>) => unknown} [open] */
async function invite(link, open) {
  // In turns, so that a second click finds the conversation of the first.
  const preparing = starting.catch(() => {}).then(() => findOrStart(link))
  starting = preparing
  const delay = `The invitation to ${nameOf(link.person)} is not sent yet: it waits for the server.`
  await explainDelay(delay, async () => {
    await open?.(preparing)
    const { group } = await preparing
    // Also for an old conversation, because the person may have declined or left it.
    if (group.address.admin === me) await sendInvitation(group, link.person)
  }).finally(() => unsentLinks.forget(link.id))
}

async function writeTo({ person, name }) {
  people.learnName(person, name)
  const link = { id: await createGroupKey(), person, text: name, typedMs: Date.now() }
  unsentLinks.keep(link)
  await invite(link, openWhenReady)
}

/** The page was opened with a person's link. */
async function offerLink() {
  const { hash, pathname, search } = location
  history.replaceState(null, '', pathname + search) // so that a reload does not ask again
  const link = people.readLink(hash)
  const question = `Write to ${nameOf(link.person, link.name)}?`
  if (await ask(question, 'Write')) await attempt(() => writeTo(link))
}

/** Only the other person can add a member to a twin, even after it was merged into our group. */
async function addMember(conversation, { person, name }) {
  const newcomer = nameOf(person, name)
  const delay = `Adding ${newcomer} waits for the server: keep this page open.`
  await explainDelay(delay, () => Promise.all(conversation.removals))
  const { twins, liveTwins, others, title } = conversation
  const [{ group }] = liveTwins
  if (group.members.includes(person)) {
    const ours = liveTwins.find(each => each.group.address.admin === me)
    return ours && explainDelay(delay, () => sendInvitation(ours.group, person))
  }
  const isApart = twins.some(each => each.group !== group && !each.group.members.includes(person))
  const names = others.length ? `${title} and ${newcomer}` : newcomer
  const question = isApart
    ? `This starts a new conversation with ${names}, without the earlier messages.`
    : `${newcomer} will be able to read everything that was written here.`
  if (!(await ask(question, 'Add'))) return
  people.learnName(person, name)
  const work = () => (isApart ? startGroup([...others, person]) : admit(group, { person, name }))
  await explainDelay(delay, work)
}

async function admit(group, { person, name }) {
  await group.invite(person)
  const text = `added ${nameOf(person, name)}` // for pages that do not know `added`
  await group.say({ name: myName(), text, added: person, addedName: name })
  await sendInvitation(group, person)
}

async function startGroup(members) {
  const preparing = startConversation({ admin: me, key: await createGroupKey() }, members)
  await openWhenReady(preparing)
  const { group } = await preparing
  for (const member of members) await sendInvitation(group, member)
}

async function leave({ twins }) {
  const question =
    'You will no longer see this conversation or its new messages. The others are not told.'
  if (!(await ask(question, 'Leave'))) return
  await explainDelay('Leaving waits for the server: keep this page open.', async () => {
    for (const { group } of twins) await list.emit('hidden', idOf(group.address))
    await list.flush(Infinity)
  })
}

// --- controls ---

function takeLink(form) {
  const link = people.readLink(form.link.value)
  form.reset()
  return link
}

function showMe() {
  $('name').value = myName()
  $('key').textContent = `Your key starts with ${me.slice(0, 8)}, and stays in this browser.`
  $('second').href = `?person=${crypto.getRandomValues(new Uint32Array(1))}${people.myHash()}`
  showState()
}

showMe()
$('name').onchange = () => {
  localStorage[item('name')] = people.toName($('name').value) || myName()
  showMe()
}
offerCopy($('invite'), () => location.origin + location.pathname + people.myHash())
document.onvisibilitychange = () => Conversation.current?.draw()
onhashchange = () => location.hash && offerLink().catch(showProblem)
onhashchange()
onpopstate = async ({ state }) => Conversation.show(await conversations.get(state?.conversation))
onstorage = change => conversations.forEach(async joining => (await joining).noteStored(change))
keepAboveKeyboard($('scroller'))
keepFocus()
guardDoubleClicks()
for (const link of unsentLinks.list()) attempt(() => invite(link))

$('start').onsubmit = () => attempt(() => writeTo(takeLink($('start'))))
$('add').onsubmit = () => attempt(() => addMember(Conversation.current, takeLink($('add'))))
$('leave').onclick = () => attempt(() => leave(Conversation.current))
$('close').onclick = () => Conversation.open()
$('older').onclick = () => attempt(() => Conversation.current.readOlder())
$('say').onsubmit = () => {
  const text = $('say').line.value.trim()
  $('say').reset()
  if (text) attempt(() => Conversation.current.say(text))
}
$('attach').onclick = () => $('photo').click()
$('photo').onchange = () => {
  const [file] = $('photo').files
  $('photo').value = ''
  const upload = async () => ({ photo: await uploadPhoto(net, file) })
  if (file) attempt(() => Conversation.current.say(file.name, upload))
}
