/** What the examples share: the door to a room, and the line that tells how we are connected. */

import { Encryption, network } from '../dist/srpnode.js'

const $ = id => document.getElementById(id)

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

/**
 * Lets the visitor in, and returns the room. Its name is its key, and stands in the page's address:
 * who gets the link gets in.
 * @param {string} cluster  the application
 * @param {number} [latest]  how many events of the room's history to start with
 */
export async function enter(cluster, latest) {
  const { title, name, peers } = await askForRoom()
  try {
    const net = await network({ clusterId: await Encryption.createClusterId(cluster), peers })
    const sharedKey = await Encryption.createSharedKey(title)
    const room = await net.subcluster({ sharedKey, latest })
    showState(net, room)
    return { room, name }
  } catch (error) {
    showError(error)
    throw error
  }
}

/** The room's title, the visitor's name, and the bootstrap entries. */
export async function askForRoom() {
  const door = /** @type {HTMLFormElement} */ ($('door'))
  const isHosted = origin === 'null' // in a frame of host/, without address, storage and server
  const hash = location.hash.slice(1)
  door.room.value = attempt(() => decodeURIComponent(hash)) ?? hash
  door.name.value = (isHosted ? window.name : attempt(() => localStorage.name)) ?? ''
  if (!door.room.value || !door.name.value) {
    door.hidden = false
    await new Promise(resolve => {
      door.onsubmit = resolve
    })
  }
  const [title, name] = [door.room.value, door.name.value]
  door.hidden = true
  $('room').hidden = false
  $('title').textContent = title
  if (isHosted) $('invite').remove()
  else keepInAddress(title, name)

  return { title, name, peers: isHosted ? [] : await findPeers() }
}

/** On another web server than the node's, peers.json holds the node's URL or its entries. */
async function findPeers() {
  if (/\/srp\/examples\/[^/]*$/.test(location.pathname)) return new URL('..', location.href).href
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

function keepInAddress(title, name) {
  attempt(() => (localStorage.name = name))
  history.replaceState(null, '', `#${encodeURIComponent(title)}`)
  addEventListener('hashchange', () => location.reload())
  $('invite').onclick = () =>
    navigator.share?.({ url: location.href }) ?? prompt('Link', location.href)
}

/** Keeps the status line up to date. Returns the function that redraws it. */
export function showState(net, room) {
  const show = () => {
    const people = [...room.peers.values()]
    const direct = people.filter(peer => peer.direct).length
    $('state').className = 'faint'
    $('state').textContent = people.length
      ? `${people.length} other${people.length > 1 ? 's' : ''} here, ${direct} directly connected`
      : 'nobody else is here'
  }
  net.on('#ready', show)
  if (net.isReady) show()
  const showProblem = error => room.peers.size || showError(error)
  net.on('#offline', showProblem)
  net.on('#error', showProblem) // the node may refuse only this application
  room.on('#leave', show)
  room.on('#join', peer => {
    peer.on('#direct', show)
    show()
  })
  return show
}
