/** The page of the shopping list. list.js has its logic, and worker.js opens it offline. */

import { createSecret } from '../../dist/srpnode.js'
import { offerCopy } from '../copy.js'
import { guardDoubleClicks, keepFocus } from '../focus.js'
import { keepAboveKeyboard } from '../keyboard.js'
import { openList } from './list.js'

const SERVER = new URL('../../..', location.href).href // a proxy may add a path
const OWN_LIST = `shopping list of ${SERVER}`
const OTHER_LISTS = `other lists of ${SERVER}`
const OTHER_LISTS_MAX = 50
const SECRET_LENGTH_MIN = 16
const RETENTION = `retention of ${SERVER}`
const DOUBLE_CLICK_MS = 2000
const NOT_LOADED = 'Changes by others appear when the server responds. You can edit the list now.'
const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS

const $ = id => document.getElementById(id)
/** @type {Map<string, HTMLElement>} by the item's name */
const rows = new Map()
let hasBeenOnline = false

/** @param {{message: string}} problem */
function showProblem({ message }) {
  $('problem').textContent = message
  $('problem').hidden = !message
}

/** An installed application starts without the link, so it opens the user's own list. */
function chooseSecret() {
  localStorage[OWN_LIST] ||= createSecret() // never from a link, whose sender can read the list
  const secret = location.hash.slice(1) || localStorage[OWN_LIST]
  history.replaceState(null, '', `#${secret}`)
  addEventListener('hashchange', () => location.reload())
  return secret
}

/** Returns the latest lists other than the user's own. */
function rememberList(secret) {
  const opened = new Set([secret, ...JSON.parse(localStorage[OTHER_LISTS] ?? '[]')])
  opened.delete(localStorage[OWN_LIST])
  const others = [...opened].slice(0, OTHER_LISTS_MAX)
  localStorage[OTHER_LISTS] = JSON.stringify(others)
  return others
}

/** The user's previous list becomes one of the others. */
function startList() {
  // The second click may reach the page that the first one has opened.
  if (Math.abs(Date.now() - sessionStorage.listStartedMs) < DOUBLE_CLICK_MS) return
  sessionStorage.listStartedMs = Date.now()
  const previous = localStorage[OWN_LIST]
  localStorage[OWN_LIST] = createSecret()
  rememberList(previous)
  location.hash = localStorage[OWN_LIST]
}

function showLists(secret, others) {
  const own = localStorage[OWN_LIST]
  for (const each of [own, ...others.sort()]) {
    const link = Object.assign(document.createElement('a'), { href: `#${each}` })
    link.append(each === own ? 'My list' : `List ${each.slice(0, 4)}`)
    if (each === secret) link.setAttribute('aria-current', 'page')
    $('lists').append(link)
  }
  $('lists').hidden = !others.length
}

/** @param {string} name */
function createRow(name) {
  const row = $('row').content.firstElementChild.cloneNode(true)
  const [box, remover] = row.querySelectorAll('input, button')
  row.querySelector('span').textContent = name
  box.onclick = async () => {
    const isBought = box.checked
    const isSaved = await edit(name, isBought ? 'bought' : 'needed')
    if (!isSaved) box.checked = !isBought
  }
  remover.ariaLabel = `Remove ${name}`
  remover.onclick = () => edit(name, 'removed')
  return row
}

/** A row that stays is not replaced, so it keeps the focus. */
function showItems(items) {
  const names = new Set(items.map(item => item.name))
  for (const [name, row] of rows) {
    if (names.has(name)) continue
    row.remove()
    rows.delete(name)
  }
  let next = $('items').firstElementChild
  for (const { name, status, pending } of items) {
    const row = rows.get(name) ?? createRow(name)
    rows.set(name, row)
    row.querySelector('input').checked = status === 'bought'
    row.querySelector('small').hidden = !pending
    if (row === next) next = row.nextElementSibling
    else $('items').insertBefore(row, next)
  }
}

/** @param {number} [retentionMs]  unknown until the server has answered, so the page keeps it */
function showExpiry(retentionMs) {
  if (retentionMs) localStorage[RETENTION] = retentionMs
  const ms = Number(localStorage[RETENTION])
  if (!ms) return
  const [unit, unitMs] = ms < 2 * DAY_MS ? ['hour', HOUR_MS] : ['day', DAY_MS]
  const period = (ms / unitMs).toLocaleString('en', { style: 'unit', unit, unitDisplay: 'long' })
  $('expiry').textContent =
    ms === Infinity ? 'Items never expire.' : `An item expires ${period} after its last change.`
}

function show(items, { synced, retentionMs }) {
  // The local copy comes first, and is whole. A part of the server's list has long-removed items.
  const isPartial = !synced && hasBeenOnline
  showItems(isPartial ? items.filter(item => item.pending || rows.has(item.name)) : items)
  $('loading').hidden ||= synced
  showExpiry(retentionMs)
  $('hint').hidden = items.length > 0 || !synced
  $('items').dataset.synced = synced
}

/** Returns whether the edit is saved on this device. */
async function edit(name, status) {
  try {
    await set(name, status)
    showProblem({ message: '' })
    return true
  } catch (error) {
    showProblem(error)
    return false
  }
}

async function addItem(event) {
  event.preventDefault()
  const name = $('line').value.trim()
  $('add').reset()
  if (!name) return
  $('add').ariaBusy = true
  const isSaved = await edit(name, 'needed')
  $('add').ariaBusy = false
  if (isSaved) rows.get(name)?.scrollIntoView({ block: 'nearest' })
  else $('line').value ||= name
}

async function keepFiles() {
  if (!navigator.serviceWorker) throw new Error('only pages from https:// or localhost can')
  await navigator.serviceWorker.register('worker.js')
}

addEventListener('error', ({ error }) => error && showProblem(error))

const secret = chooseSecret()
const isGuessable = secret.length < SECRET_LENGTH_MIN // somebody has typed the link
$('guessable').hidden = !isGuessable
$('new').onclick = startList
showLists(secret, rememberList(secret))
const { room, set } = await openList(SERVER, secret, show, { public: isGuessable })
keepFiles().catch(error => showProblem({ message: `Cannot open offline: ${error.message}` }))

room.onStatus(({ ok, code, message }) => {
  hasBeenOnline ||= ok
  const isCutOff = !ok && code !== 'connecting'
  $('loading').textContent = isCutOff ? NOT_LOADED : 'loading …'
  $('state').classList.toggle('alarm', isCutOff)
  $('state').textContent = code === 'offline' ? 'offline: your edits will be sent later' : message
})
$('add').onsubmit = addItem
if ($('add').isEarly) $('add').requestSubmit() // the user pressed Enter before the list was open
offerCopy($('invite'), () => location.href)
keepAboveKeyboard($('scroller'))
keepFocus()
guardDoubleClicks()
