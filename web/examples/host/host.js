/** Lists signed applications, installs them for offline use, and runs them. */

import { Encryption, checkUpdate, network, openCatalog } from '../../dist/srpnode.js'
import { guardDoubleClicks, keepFocus } from '../focus.js'
import { start } from './frame.js'
import { loadAll, loadVisitor, openStore, remove, save } from './store.js'

const $ = id => document.getElementById(id)

/** @param {Error} error  why the page cannot start */
function halt(error) {
  $('state').textContent = error.message
  throw error
}

const running = new Map() // frames, by name of the application
const notes = new Map() // what went wrong, by id

const peersUrl = new URL('../peers.json', location.href).href
$('command').append(` --peers '${peersUrl.replaceAll("'", '%27')}'`)
const peers = await (await fetch(peersUrl)).json()
const clusterId = await Encryption.createClusterId('srpnode applications')
const net = await network({ clusterId, peers }).catch(halt)
await openStore().catch(halt)
const installed = new Map((await loadAll()).map(each => [each.manifest.name, each]))
navigator.serviceWorker?.register('worker.js') // needs HTTPS
const catalog = await openCatalog(net)

// --- what visitors do ---

async function install(manifest) {
  const { name } = manifest
  const check = () => installed.has(name) && checkUpdate(installed.get(name).manifest, manifest)
  check()
  const application = { manifest, files: await catalog.fetch(manifest) }
  check() // another one may have come first
  await save(application)
  installed.set(name, application)
  close(name)
  catalog.keepPublished(manifest, application.files)
}

async function uninstall({ name }) {
  await remove(name)
  installed.delete(name)
  close(name)
}

async function open({ name }) {
  if (!running.has(name)) running.set(name, await start(installed.get(name), net, loadVisitor()))
  show(name)
}

function close(name) {
  running.get(name)?.end()
  running.delete(name)
}

/** Shows an application, or all. The others run on. */
function show(name = '') {
  for (const [other, { frame }] of running) frame.hidden = other !== name
  $('top').hidden = $('all').hidden = name !== ''
  $('back').hidden = name === ''
  document.title = name || 'Applications'
}

// --- the list ---

/** A button that is off while it works, and tells in its line what went wrong. */
function addButton(line, text, manifest, work) {
  const button = document.createElement('button')
  button.textContent = text
  if (text === 'Remove') button.className = 'quiet'
  button.onclick = async () => {
    button.disabled = true
    notes.delete(manifest.id)
    await work(manifest).catch(error => notes.set(manifest.id, error.message))
    render()
  }
  line.append(button)
}

function addLine(manifest) {
  const { name, version, author } = manifest
  const line = document.createElement('li')
  const text = document.createElement('div')
  const detail = document.createElement('p')
  detail.className = 'faint'
  detail.textContent =
    notes.get(manifest.id) ?? `version ${version}, signed by ${author.slice(0, 16)}`
  text.append(name, detail)
  line.append(text)
  $('list').append(line)
  return line
}

function render() {
  $('list').replaceChildren()
  for (const { manifest } of installed.values()) {
    const line = addLine(manifest)
    const newest = catalog.known.get(manifest.id)
    if (newest?.version > manifest.version) addButton(line, 'Update', newest, install)
    addButton(line, 'Remove', manifest, uninstall)
    addButton(line, 'Open', manifest, open)
  }
  for (const manifest of catalog.known.values()) {
    if (installed.get(manifest.name)?.manifest.id === manifest.id) continue
    addButton(addLine(manifest), 'Install', manifest, install)
  }
  $('empty').hidden = $('list').children.length > 0
}

keepFocus()
guardDoubleClicks()
$('back').onclick = () => show()
$('name').value = loadVisitor().name
$('name').onchange = () => {
  localStorage.name = $('name').value
}
const showReady = () => {
  $('state').textContent = 'connected'
}
if (net.isReady) showReady()
net.on('#ready', showReady)
net.on('#offline', error => {
  $('state').textContent = error.message
})
for (const { manifest, files } of installed.values()) catalog.keepPublished(manifest, files)
catalog.on('#application', render)
render()
