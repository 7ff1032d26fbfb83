/** What the examples share: a room with a random key, its link, and who is there. */

import { AccessError, Encryption, network } from '../dist/srpnode.js'
import { offerCopy } from './copy.js'

const KEY_LETTERS = 'abcdefghijklmnopqrstuvwxyz234567'
const RANDOM_KEY = /^[a-z2-7]{5}(-[a-z2-7]{5}){4}$/
const RANDOM_SECRET = /^[0-9a-f]{32}$/ // of createSecret()
const ANIMALS = 'Badger Crane Falcon Gecko Heron Ibis Koala Lynx Otter Panda Robin Seal'.split(' ')

const $ = id => document.getElementById(id)
const isHosted = origin === 'null' // in a frame of host/, without address, storage and server
const isOnServer = /\/srp\/examples\/[^/]*$/.test(location.pathname)

/**
 * For what a visitor can do without: a browser may block storage, and a link may be malformed.
 * @template T
 * @param {() => T} step
 */
function attempt(step) {
  try {
    return step()
  } catch {
    return undefined
  }
}

/** 125 random bits, in groups that can be read aloud. */
export function createKey(bytes = crypto.getRandomValues(new Uint8Array(25))) {
  const letters = Array.from(bytes.subarray(0, 25), byte => KEY_LETTERS[byte % KEY_LETTERS.length])
  return letters.join('').match(/.{5}/g).join('-')
}

function createName() {
  const [animal, number] = crypto.getRandomValues(new Uint32Array(2))
  return `${ANIMALS[animal % ANIMALS.length]}${10 + (number % 90)}`
}

/**
 * A value that lasts as long as this tab, so that a second tab is a second person.
 * @param {string} item
 * @param {() => string} create
 */
const keepInTab = (item, create) => attempt(() => (sessionStorage[item] ||= create())) ?? create()

/** The person in front of this tab. */
export const visitor = {
  id: (isHosted && window.name) || keepInTab('visitor', createKey),
  name: (isHosted && window.name) || keepInTab('name', createName)
}

/** @param {string} key */
export const isRandom = key => RANDOM_KEY.test(key)

/**
 * Joins the room whose key is in the page's address: whoever gets the link gets in.
 * @param {string} cluster  the application
 * @param {number} [latest]  how many events of the room's history to start with
 */
export async function enter(cluster, latest) {
  const { key, peers } = await chooseRoom()
  try {
    const net = await network({ clusterId: await Encryption.createClusterId(cluster), peers })
    const sharedKey = await Encryption.createSharedKey(key)
    const room = await net.subcluster({ sharedKey, latest })
    return { room, ...showMembers(net, room) }
  } catch (error) {
    halt(error)
  }
}

/** The room's key and the bootstrap entries. A page without a key opens a new room. */
export async function chooseRoom() {
  const key = isHosted ? await askForKey() : keepKeyInAddress()
  if (!isRandom(key) && !RANDOM_SECRET.test(key)) {
    const link = Object.assign(document.createElement('a'), { href: '#' })
    link.append('Open a random room')
    showNotice(`Anybody who guesses “${key}” can enter this room. `, isHosted ? '' : link)
  }
  $('name').value = visitor.name
  $('name').addEventListener('change', () => {
    $('name').value = visitor.name = $('name').value.trim() || visitor.name
    attempt(() => (sessionStorage.name = visitor.name))
  })
  return { key, peers: isHosted ? [] : await findPeers() }
}

function keepKeyInAddress() {
  const hash = location.hash.slice(1)
  const key = (attempt(() => decodeURIComponent(hash)) ?? hash) || createKey()
  history.replaceState(null, '', `#${encodeURIComponent(key)}`)
  addEventListener('hashchange', () => location.reload())
  $('second').href = location.href
  offerCopy($('invite'), () => location.href)
  return key
}

/** A hosted page has no link to share, so its visitors exchange the key itself. */
async function askForKey() {
  const door = Object.assign(document.createElement('form'), { id: 'door', action: 'javascript:' })
  door.innerHTML = `<label>Share this room key, or enter one that you were given
    <input name="room" dir="auto" required autocomplete="off" /></label><button>Enter</button>`
  door.room.value = createKey()
  $('room').hidden = true
  document.body.append(door)
  door.room.select()
  await new Promise(resolve => (door.onsubmit = resolve))
  door.remove()
  $('room').hidden = false
  $('second').remove()
  offerCopy($('invite'), () => door.room.value)
  $('invite').textContent = 'Copy key'
  return door.room.value
}

/** On another web server than the node's, peers.json holds the node's URL or its entries. */
export async function findPeers() {
  if (isOnServer) return new URL('..', location.href).href
  try {
    return await (await fetch('peers.json')).json()
  } catch (cause) {
    const remedy = "save the node's URL, in double quotes, under this name beside the page"
    showError(new Error(`peers.json is missing or invalid: ${remedy}`))
    throw cause
  }
}

/** @param {Error} error */
export function showError(error) {
  $('state').className = 'faint alarm'
  $('state').textContent = error.message
}

/** @param {Error} error  why the page cannot start */
export function halt(error) {
  showError(error)
  throw error
}

/** @param {...(string | Node)} content  about something that lasts, but stops nothing */
export function showNotice(...content) {
  const notice = Object.assign(document.createElement('p'), { className: 'notice' })
  notice.append(...content)
  return $('notices').appendChild(notice)
}

/**
 * Tells the visitors of a server's own examples if the room has no history.
 * @param {import('srpnode').Subcluster} room
 * @param {string} cluster
 */
export async function explainRetention(room, cluster) {
  if (!isOnServer) return
  if (room.hasHistory === null) await room.once('#history', Infinity).catch(() => {})
  if (room.hasHistory !== false) return
  showNotice(`Text lasts only a few hours here: this server has no history for “${cluster}”.`)
}

/** The error's advice matters if we were refused, or have never been online. */
export function describeOutage(net, error) {
  const isInterruption = net.isReady && !(error instanceof AccessError)
  return `offline: ${isInterruption ? 'reconnecting …' : error.message}`
}

/**
 * Exchanges names, and keeps the status line and the list of members up to date.
 * Returns the name of a member, and the function that redraws.
 */
export function showMembers(net, room) {
  const names = new WeakMap()
  let outage = net.isReady && net.online === false ? describeOutage(net) : ''
  const nameOf = peer => names.get(peer) ?? `Guest ${peer.peerId.slice(0, 4)}`
  const describe = peer => {
    const [item, path] = ['li', 'span'].map(tag => document.createElement(tag))
    path.append(peer.direct ? ' · direct' : ' · relayed')
    item.append(nameOf(peer), path)
    item.className = peer.direct ? 'direct' : ''
    return item
  }
  const redraw = () => {
    const people = [...room.peers.values()]
    const direct = people.filter(peer => peer.direct).length
    $('people').replaceChildren(...people.map(describe))
    const others = `${people.length} other${people.length > 1 ? 's' : ''}`
    const present = people.length ? `${others} here, ${direct} directly connected` : ''
    $('state').className = outage ? 'faint alarm' : 'faint'
    $('state').textContent = [outage, present].join(' ').trim() || 'nobody else is here yet'
  }
  const greet = peer => {
    peer.on('#direct', redraw)
    peer.on('name', message => {
      names.set(peer, String(message))
      redraw()
    })
    peer.emit('name', visitor.name)
    redraw()
  }
  const setOutage = text => {
    outage = text
    redraw()
  }
  net.on('#ready', () => setOutage(''))
  net.on('#offline', error => setOutage(describeOutage(net, error)))
  net.on('#error', error => room.peers.size || showError(error)) // such as a refused application
  room.on('#leave', redraw)
  room.on('#join', greet)
  room.peers.forEach(greet)
  const sendName = () => room.stream('name', visitor.name)
  $('name').addEventListener('change', sendName)
  net.on('#ready', sendName) // it may have changed during an outage
  if (net.isReady) redraw()
  return { nameOf, redraw }
}
