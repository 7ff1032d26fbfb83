/** The page of the shopping list. list.js has its logic, and worker.js opens it offline. */

import { createSecret } from '../../dist/srpnode.js'
import { offerCopy } from '../copy.js'
import { keepAboveKeyboard } from '../keyboard.js'
import { openList } from './list.js'

const SERVER = new URL('../../..', location.href).href // a proxy may add a path
const LAST_LIST = `shopping list of ${SERVER}`
const RETENTION = `retention of ${SERVER}`
const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS

const $ = id => document.getElementById(id)
/** @type {Map<string, HTMLElement>} by the item's name */
const rows = new Map()

/** @param {{message: string}} problem */
function showProblem({ message }) {
  $('problem').textContent = message
  $('problem').hidden = !message
}

/** An installed application starts without the link, so it opens the list that was open last. */
function chooseSecret() {
  const secret = location.hash.slice(1) || localStorage[LAST_LIST] || createSecret()
  history.replaceState(null, '', `#${secret}`)
  addEventListener('hashchange', () => location.reload())
  return secret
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
  showItems(items)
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
  const { active } = await navigator.serviceWorker.register('worker.js')
  active?.postMessage('update')
}

addEventListener('error', ({ error }) => error && showProblem(error))

const secret = chooseSecret()
const { room, set } = await openList(SERVER, secret, show).finally(() => {
  // Also after a failure, or the page would never get the files that repair it.
  keepFiles().catch(error => showProblem({ message: `Cannot open offline: ${error.message}` }))
})
localStorage[LAST_LIST] = secret

room.onStatus(({ ok, code, message }) => {
  $('state').classList.toggle('alarm', !ok && code !== 'connecting')
  $('state').textContent = code === 'offline' ? 'offline: your edits will be sent later' : message
})
$('add').onsubmit = addItem
if ($('add').isEarly) $('add').requestSubmit() // the user pressed Enter before the list was open
offerCopy($('invite'), () => location.href)
keepAboveKeyboard($('scroller'))
