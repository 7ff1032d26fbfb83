/**
 * Invitations. Anybody can write to our inbox, so an invitation waits there, and costs no room until
 * it is accepted. They are answered oldest first, because erase() removes a prefix of the inbox.
 */

import { fromHex, toHex } from '../group.js'
import { idOf, read } from './conversation.js'
import { $, attempt, button, element } from './dom.js'
import { isKey, learnName, myName, nameOf, toName } from './people.js'

/** @typedef {import('../group.js').Address} Address */

export async function sendInvitation({ net, address, members }, person) {
  const isPair = members.length === 2
  const share = (await net.inbox(fromHex(person))).share()
  try {
    await share.room.emit('invitation', { key: address.key, name: myName(), isPair })
    await share.room.flush(Infinity)
  } finally {
    share.leave()
  }
}

/**
 * @param {import('srpnode').Network} net
 * @param {import('srpnode').Subcluster} list  the room that stores our conversations
 * @param {object} ours
 * @param {(address: Address) => boolean} ours.has
 * @param {(person: string) => boolean} ours.hasInvited
 * @param {(admin: string) => boolean} ours.hasJoined  any group of this person
 * @param {(address: Address) => Promise<void>} ours.add
 * @param {(address: Address) => Promise<void>} ours.open
 */
export async function showInvitations(net, list, ours) {
  /** @type {{address: Address, name: string, isPair: boolean, cursor: string}[]} */
  const waiting = []
  /** @type {Promise<unknown>} If it has failed, no later letter is erased either. */
  let accepting = Promise.resolve()

  function take(letter) {
    const { key, name, isPair } = read(letter)
    const { author, cursor } = letter
    const address = author && isKey(key) && { admin: toHex(author), key }
    const last = waiting.at(-1)
    if (address && !(last && idOf(last.address) === idOf(address))) {
      waiting.push({ address, name: toName(name), isPair: isPair === true, cursor })
    } else if (last) last.cursor = cursor
    else attempt(() => erase(cursor))
    draw()
  }

  /** An accepted invitation must first be safe in the list. */
  async function erase(through) {
    await accepting
    try {
      await inbox.erase({ through, timeoutMs: Infinity })
    } catch (error) {
      if (error.code !== 'gone') throw error // another tab or a later answer was faster
    }
  }

  function add(address) {
    accepting = Promise.all([accepting, ours.add(address)])
    return accepting
  }

  /** If two people invite each other, both have agreed already, but only to one group. */
  function acceptMutual() {
    for (const { address, isPair } of waiting) {
      const isMutual = isPair && ours.hasInvited(address.admin)
      if (isMutual && !ours.hasJoined(address.admin)) attempt(() => add(address))
    }
  }

  async function accept() {
    const { address, name, cursor } = waiting.shift()
    learnName(address.admin, name)
    add(address)
    draw()
    await Promise.all([ours.open(address), erase(cursor)])
  }

  async function decline(count) {
    const { cursor } = waiting.splice(0, count).at(-1)
    draw()
    await erase(cursor)
  }

  function draw() {
    const [first, second] = waiting
    $('invitations').hidden = !first || !list.synced
    if ($('invitations').hidden) return
    acceptMutual()
    if (ours.has(first.address)) return void attempt(() => decline(1))
    const text = `${nameOf(first.address.admin, first.name)} invites you.`
    const row = element('li', {}, element('span', {}, text))
    const offer = (...how) => row.append(button(...how))
    offer('Accept', accept)
    offer('Decline', () => decline(1), 'quiet')
    if (second) offer(`Decline all ${waiting.length}`, () => decline(waiting.length), 'link')
    $('invitations').replaceChildren(row)
  }

  const inbox = await net.inbox(net.publicKey, { ordered: true })
  inbox.on('#message', take)
  inbox.on('#gap', () => {}).on('#error', () => {}) // another device has emptied it; the list reports
  list.on('#synced', draw)
  list.on('added', draw) // another tab has accepted
}
