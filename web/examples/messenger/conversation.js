/**
 * Draws a group: its row in the list and, while it is open, its lines and members.
 *
 * Two people who invite each other have two groups, called twins, which appear as one conversation.
 * Each person is the admin of only one. So a removal first merges the other twin into the admin's:
 * its lines so far stay in the conversation, and later ones do not count.
 *
 * A removal thus takes several steps. From the click on, new lines wait for all of them, and only
 * then choose their group. If the removal fails or the tab ends, those lines are not sent.
 */

import { Group, positionOf, toHex } from '../group.js'
import { Unsent, createLine } from '../unsent.js'
import { $, arrange, attempt, button, element, explainDelay } from './dom.js'
import { isKey, item, learnName, me, myName, nameOf } from './people.js'
import { createFrame, showErased } from './photos.js'

const LATEST_LINES = 50
const DRAW_MS = 50 // lines that arrive together are drawn together
const NEAR_PX = 100
const INTERRUPTED = 'The page was closed during the upload: choose the photo again.'
const HELD = 'The page was closed during a removal: check the members, and write it again.'

/**
 * `ends` has the last position that counts in each twin that was merged `into` our group.
 * @typedef {{person: string, into: string, ends: Record<string, number>}} Removal
 */
/** @typedef {{into: string, end: number}} Merger */
/**
 * What a removal needs from our list of conversations.
 * @typedef {object} List
 * @property {(person: string) => Promise<void>} prepareRemoval
 * @property {(removal: Removal) => Promise<void>} storeRemoval
 */

/** @param {import('../group.js').Address} address */
export const idOf = ({ admin, key }) => admin + key

/** Others may send anything. */
export function read(message) {
  try {
    return { ...message.json() }
  } catch {
    return {}
  }
}

/** localStorage has the cursor of the last line that was seen; 0.4.0 stored a count instead. */
const seenItem = address => item(`seen ${idOf(address)}`)
const countItem = address => item(`read ${idOf(address)}`)

/** The conversation with the newest line comes first. */
function sortRows() {
  const rows = [...$('chats').children]
  rows.sort((one, other) => other.dataset.lastMs - one.dataset.lastMs)
  arrange($('chats'), rows)
}

/** A line that was sent again appears only in its first place. */
function dropRepeats(lines) {
  const first = new Map()
  for (const line of lines) if (!first.has(line.key)) first.set(line.key, line)
  return [...first.values()]
}

function markErasedPhotos(lines) {
  const erasures = new Set(lines.map(({ erased }) => erased))
  for (const { author, photo, bubble } of lines) {
    if (isKey(photo) && erasures.has(author + photo)) showErased(bubble.querySelector('.photo'))
  }
}

export class Conversation {
  /** @type {Conversation | undefined} */
  static current
  /** @type {Conversation[]} the one that was open last comes first */
  static #all = []
  /** @type {Conversation[]} */
  #drawnTwins = []
  #isRead = false
  #isRevealed = false // its row no longer waits for the first read
  #row = element('li')
  #draft = ''
  /** @type {Map<string, HTMLElement>} by ID, our lines that the server has not confirmed */
  #outgoing = new Map()
  /** @type {WeakMap<import('srpnode').Message, object>} what each line says, and its `bubble` */
  #entries = new WeakMap()
  /** @type {Set<Promise<void>>} those that are under way */
  #removals = new Set()
  #opener = button('', () => Conversation.open(this))
  #timer = null
  #unsent
  /** @type {List} */
  #list
  /** @type {Promise<void>} resolves once the group has been read, was left or has failed */
  firstRead
  /** @type {Merger | undefined} from our own list, where no flood of lines can hide it */
  storedMerger
  /** @type {Merger | undefined} from a line, which tells the other person */
  #announcedMerger

  /**
   * @param {import('srpnode').Network} net
   * @param {import('../group.js').Address} address
   * @param {List} list
   */
  static async join(net, address, list) {
    const hasCount = countItem(address) in localStorage // which refers to all lines
    const group = await Group.join(net, address, hasCount ? {} : { latest: LATEST_LINES })
    const conversation = new Conversation(group)
    conversation.#list = list
    conversation.firstRead = conversation.#catchUp()
    attempt(() => conversation.#resume())
    return conversation
  }

  /** @param {Group} group */
  constructor(group) {
    this.group = group
    Conversation.#all.push(this)
    this.#unsent = new Unsent(item(idOf(group.address)))
    this.#row.append(this.#opener)
    $('chats').prepend(this.#row)
    group.addEventListener('change', () => (this.#timer ??= setTimeout(() => this.draw(), DRAW_MS)))
    group.addEventListener('error', () => this.#reveal())
    this.draw()
  }

  /**
   * An open conversation is one step in the browser's history, so that Back leads to the list.
   * @param {Conversation} [conversation]  none closes the open one
   */
  static open(conversation) {
    const state = conversation && { conversation: idOf(conversation.group.address) }
    if (state && history.state) history.replaceState(state, '')
    else if (state) history.pushState(state, '')
    else if (history.state) history.back()
    Conversation.show(conversation)
    conversation?.#reveal()
  }

  /** @param {Conversation} [conversation] */
  static show(conversation) {
    const before = Conversation.current
    if (before) before.#draft = $('say').line.value
    Conversation.current = conversation
    Conversation.#all.sort((one, other) => (other === conversation) - (one === conversation))
    $('say').line.value = conversation?.#draft ?? ''
    $('conversation').hidden = !conversation
    $('details').open = false
    $('talk').replaceChildren()
    $('members').replaceChildren()
    before?.draw()
    conversation?.draw()
    const focused = conversation ? $('say').line : before?.#opener
    focused?.focus()
  }

  #reveal() {
    this.#isRevealed = true
    this.draw()
  }

  /** An unread group may turn out to be a twin, unless its members have changed. */
  get #mayHaveRow() {
    return this.#isRevealed || this.group.number > 1
  }

  leave() {
    if (this === Conversation.current) Conversation.open()
    Conversation.#all = Conversation.#all.filter(each => each !== this)
    this.#row.remove()
    this.group.leave()
    this.#outgoing.clear()
    for (const { id } of this.#unsent.list()) this.#unsent.forget(id)
    localStorage.removeItem(seenItem(this.group.address))
    localStorage.removeItem(countItem(this.group.address))
  }

  /** The admin can read along, even if its notices do not list it. */
  get others() {
    const { address, members } = this.#home.group
    return [...new Set([address.admin, ...members])].filter(member => member !== me)
  }

  get title() {
    const names = this.others.map(member => nameOf(member)).join(', ')
    return names || (this.group.number ? 'Only you' : 'loading …')
  }

  /** The other person, in a conversation that has always had two members. */
  get #partner() {
    const { isMember, number } = this.group
    const [first, second] = this.others
    const isPair = isMember && number === 1 && !second
    return this.#isRead && isPair && !this.#merger ? first : undefined
  }

  /** Only in a group of two may one member end it for the other. */
  get #merger() {
    const isPair = this.group.number === 1 && this.group.members.length === 2
    return this.storedMerger ?? (isPair ? this.#announcedMerger : undefined)
  }

  /** The conversation into which this one was merged, if we have it, or else this one. */
  get #home() {
    if (!this.#merger) return this
    const isHome = each => !each.#merger && idOf(each.group.address) === this.#merger.into
    return Conversation.#all.find(isHome) ?? this
  }

  get isWritable() {
    return this.group.isMember && !this.#merger
  }

  /** When the other person last wrote here, or started this group. */
  get #heardMs() {
    const { address, changedMs, lines } = this.group
    const theirs = lines.findLast(({ author }) => toHex(author) !== me)
    return theirs?.sentMs ?? (address.admin === me ? 0 : changedMs)
  }

  /** This conversation and its twins. The first one shows the lines of all. */
  get twins() {
    const home = this.#home
    const partner = home.#partner
    const isTwin = each => each.#home === home || (partner && each.#home.#partner === partner)
    return Conversation.#all.filter(isTwin)
  }

  /** The twins without those that were merged into another. */
  get liveTwins() {
    return this.twins.filter(each => each.#home === each)
  }

  /** The twin of which we are the admin, if any. */
  get #own() {
    return this.liveTwins.find(each => each.group.address.admin === me && !each.#merger)
  }

  /** @returns {Promise<void>[]} those that are under way in any twin */
  get removals() {
    return this.twins.flatMap(each => [...each.#removals])
  }

  async #remove(person) {
    const removal = this.#mergeAndRemove(person)
    this.#removals.add(removal)
    await removal.finally(() => this.#removals.delete(removal))
  }

  async #mergeAndRemove(person) {
    const mayHaveTwins = this.#home.group.number === 1
    if (mayHaveTwins) await this.#list.prepareRemoval(person)
    const own = this.#own
    if (!own) throw new Error(`${nameOf(person)} was not removed: you have left, or were removed.`)
    const into = idOf(own.group.address)
    const ends = {}
    for (const twin of this.liveTwins.filter(each => each !== own)) {
      const { group } = twin
      await group.say({ name: myName(), text: `removed ${nameOf(person)}`, mergedInto: into })
      const end = group.lines.length ? positionOf(group.lines.at(-1)) : 0
      ends[idOf(group.address)] = end
      twin.storedMerger = { into, end } // the waiting lines must not depend on the list's echo
    }
    await this.#list.storeRemoval({ person, into, ends })
    await own.group.remove(person)
  }

  async readOlder() {
    for (const { group } of this.twins) await group.readOlder()
  }

  /**
   * Shows a line as unsent until the server has it.
   * @param {string} text
   * @param {() => Promise<object>} [prepare]  further fields of the line
   */
  async say(text, prepare) {
    const line = createLine(text)
    if (this.removals.length) {
      await this.#holdDuringRemovals(line)
      if (!this.#outgoing.has(line.id)) return // the conversation was left
      this.#forget(line.id)
    }
    // The other person may have declined or left an older twin, and we are not told.
    const [latest] = this.liveTwins.sort((one, other) => other.#heardMs - one.#heardMs)
    latest.#unsent.keep(prepare ? { ...line, problem: INTERRUPTED } : line)
    latest.#showOutgoing(line).scrollIntoView()
    await latest.#send(line, prepare)
  }

  /** Rejects if a removal fails. */
  async #holdDuringRemovals(line) {
    this.#unsent.keep({ ...line, problem: HELD })
    this.#showOutgoing(line).scrollIntoView()
    try {
      await Promise.all(this.removals)
    } catch (error) {
      this.#showFailure(line, error)
      throw error
    }
  }

  /** Sends the lines of earlier tabs, under the group's newest key. */
  async #resume() {
    const lines = this.#unsent.list()
    for (const line of lines) this.#showOutgoing(line)
    await Promise.all(lines.filter(({ problem }) => !problem).map(line => this.#send(line)))
  }

  #showOutgoing({ id, text, problem }) {
    const mark = element('small', {}, problem ? `Not sent. ${problem}` : 'not sent yet')
    const bubble = element('li', { className: 'mine unsent' }, text, mark)
    const discard = () => {
      this.#forget(id)
      this.draw()
    }
    if (problem) {
      bubble.classList.add('lost')
      bubble.append(button('Discard', discard))
    }
    this.#outgoing.set(id, bubble)
    this.draw()
    return bubble
  }

  /** @param {string} id  of an outgoing line */
  #forget(id) {
    if (this.#outgoing.delete(id)) this.#unsent.forget(id)
  }

  #showFailure(line, { message }) {
    if (!this.#outgoing.has(line.id)) return
    const failed = { ...line, problem: message }
    this.#unsent.keep(failed)
    this.#showOutgoing(failed)
  }

  async #send(line, prepare) {
    const { id, text } = line
    try {
      await this.group.say({ id, name: myName(), text, ...(await prepare?.()) })
    } catch (error) {
      return this.#showFailure(line, error)
    }
    this.#unsent.forget(id)
    if (!this.isWritable) throw new Error(`You were removed, so “${text}” may not be shown.`)
  }

  draw() {
    this.#timer = null
    this.#listEntries() // a new line may change the twins
    for (const each of new Set([...this.twins, ...this.#drawnTwins])) each.#drawWithTwins()
  }

  #listEntries() {
    const entries = this.group.lines.map(line => this.#entries.get(line) ?? this.#take(line))
    const end = this.#merger?.end ?? Infinity
    return dropRepeats(entries.filter(({ line, isMerger }) => !isMerger && positionOf(line) <= end))
  }

  #drawWithTwins() {
    const { twins } = this
    this.#drawnTwins = twins
    const isFirst = twins[0] === this
    this.#row.hidden = !isFirst || !twins.some(each => each.#mayHaveRow)
    if (!isFirst) return
    const lines = twins.flatMap(each => each.#listEntries())
    if (twins.length > 1) lines.sort((one, other) => one.line.sentMs - other.line.sentMs)
    const outgoing = twins.flatMap(each => [...each.#outgoing.values()])
    const { title } = this
    const isOpen = this === Conversation.current
    const counts = twins.map(each => each.#countUnread(isOpen && !document.hidden))
    const count = counts.reduce((sum, { unread }) => sum + unread, 0)
    const unread = count ? `${count}${counts.some(each => each.mayBeMore) ? '+' : ''} unread` : ''
    const preview = outgoing.length ? 'A message is not sent' : (lines.at(-1)?.text ?? '')
    this.#opener.ariaCurrent = String(isOpen)
    this.#opener.replaceChildren(
      element('b', {}, title),
      element('mark', {}, unread),
      element('span', { className: 'faint' }, preview)
    )
    this.#row.dataset.lastMs = lines.at(-1)?.line.sentMs ?? Date.now()
    sortRows()
    if (!isOpen) return
    $('title').textContent = title
    this.#drawMembers()
    this.#drawLines(lines, outgoing)
  }

  /** @param {import('srpnode').Message} line */
  #take(line) {
    const { id, name, text, photo, erased, added, addedName, mergedInto } = read(line)
    const author = toHex(line.author)
    const key = typeof id === 'string' ? author + id : line
    const entry = {
      key,
      line,
      author,
      photo,
      from: this,
      text: typeof text === 'string' ? text : ''
    }
    learnName(author, name, line.sentMs)
    if (author === me) this.#forget(id)
    if (isKey(added) && author === this.group.address.admin) {
      learnName(added, addedName)
      const [who, whom] = [author, added].map(each => (each === me ? '' : nameOf(each)))
      entry.text = `${who || 'You'} added ${whom || 'you'}`
      entry.bubble = element('li', { className: 'news' }, entry.text)
    }
    if (isKey(erased)) {
      entry.erased = author + erased // so that it counts only for the author's own photo
      entry.text = `${author === me ? 'You' : nameOf(author)} erased a photo`
      entry.bubble = element('li', { className: 'news' }, entry.text)
    }
    entry.isMerger = typeof mergedInto === 'string' && mergedInto.startsWith(author)
    if (entry.isMerger) this.#announcedMerger ??= { into: mergedInto, end: positionOf(line) }
    this.#entries.set(line, entry)
    return entry
  }

  /** @param {StorageEvent} change  by another tab, which may have read our unread lines */
  noteStored({ key, newValue }) {
    if (key !== seenItem(this.group.address)) return
    if (this.group.lines.some(({ cursor }) => cursor === newValue)) this.draw()
  }

  #countUnread(isInView) {
    const { address, hasOlder } = this.group
    const theirs = this.#listEntries().filter(({ author }) => author !== me)
    if (isInView && theirs.length) localStorage[seenItem(address)] = theirs.at(-1).line.cursor
    const seen = localStorage[seenItem(address)]
    if (!seen && countItem(address) in localStorage) return { unread: 0 }
    const seenLines = 1 + theirs.findLastIndex(({ line }) => line.cursor === seen)
    return { unread: theirs.length - seenLines, mayBeMore: !seenLines && hasOlder }
  }

  async #catchUp() {
    try {
      await this.group.catchUp()
    } catch {
      return this.#reveal() // the conversation was left, or one of its rooms cannot be joined
    }
    this.#isRead = true
    if (countItem(this.group.address) in localStorage) this.#convertCount()
    this.#reveal()
  }

  #convertCount() {
    const { address } = this.group
    const theirs = this.group.lines.filter(({ author }) => toHex(author) !== me)
    const last = theirs.slice(0, Number(localStorage[countItem(address)] ?? 0)).at(-1)
    if (last) localStorage[seenItem(address)] ??= last.cursor
    localStorage.removeItem(countItem(address))
  }

  #drawMembers() {
    const { group, isWritable } = this.#home
    const isAdmin = Boolean(this.#own)
    const describe = member => {
      const name = element('span', {}, nameOf(member))
      name.append(element('p', { className: 'faint' }, `key ${member.slice(0, 8)}`))
      const delay = `Removing ${nameOf(member)} waits for the server: keep this page open.`
      const remove = button('Remove', () => explainDelay(delay, () => this.#remove(member)), 'link')
      return element('li', {}, name, isAdmin ? remove : '')
    }
    const rows = this.others.map(describe)
    if (rows.map(row => row.textContent).join('') !== $('members').textContent) {
      $('members').replaceChildren(...rows)
    }
    const isRemoved = !isWritable && group.notices.synced && group.number > 0
    $('add').hidden = !isAdmin && this.liveTwins.length === 1
    $('say').hidden = isRemoved
    $('removed').hidden = !isRemoved
  }

  /** The view stays where it is when older lines appear, and follows new ones only at the end. */
  #drawLines(lines, outgoing) {
    const scroller = $('scroller')
    const belowPx = scroller.scrollHeight - scroller.scrollTop
    const isAtEnd = belowPx < scroller.clientHeight + NEAR_PX
    const first = $('talk').firstChild
    for (const entry of lines) entry.bubble ??= this.#createBubble(entry)
    markErasedPhotos(lines)
    arrange($('talk'), [...lines.map(({ bubble }) => bubble), ...outgoing])
    $('older').hidden = !this.twins.some(({ group }) => group.hasOlder)
    if (isAtEnd || !first) scroller.scrollTop = scroller.scrollHeight
    else if (first !== $('talk').firstChild) scroller.scrollTop = scroller.scrollHeight - belowPx
  }

  #createBubble({ line, author, text, photo, from }) {
    const sent = new Date(line.sentMs)
    const isToday = sent.toDateString() === new Date().toDateString()
    const time = sent.toLocaleString([], {
      timeStyle: 'short',
      dateStyle: isToday ? undefined : 'short'
    })
    const bubble = element('li', { className: author === me ? 'mine' : '' })
    bubble.append(element('b', {}, nameOf(author)), text, element('time', {}, time))
    const announce = () => from.#announceErasure(photo)
    if (isKey(photo)) bubble.append(createFrame(this.group.net, photo, line.author, announce))
    return bubble
  }

  /** Otherwise every page would offer the photo again at its next load. */
  async #announceErasure(photo) {
    const { group, isWritable } = this.#home
    if (isWritable) await group.say({ name: myName(), text: 'erased a photo', erased: photo })
  }
}
