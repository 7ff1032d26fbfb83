/** A shared text editor. `make web` bundles it with Yjs and CodeMirror as dist/editor.js. */

import { standardKeymap } from '@codemirror/commands'
import { EditorState } from '@codemirror/state'
import { Decoration, EditorView, keymap, placeholder } from '@codemirror/view'
import { Encryption } from 'srpnode'
import { ProtectedProvider, SrpProvider } from 'srpnode/yjs'
import { yCollab, yUndoManagerKeymap } from 'y-codemirror.next'
import * as Y from 'yjs'
import { fromHex, toHex } from '../src/base/bytes.js'
import { offerCopy } from './copy.js'
import { keepAboveKeyboard } from './keyboard.js'
import {
  chooseRoom,
  createKey,
  explainRetention,
  halt,
  isRandom,
  showError,
  showMembers,
  showNotice,
  visitor
} from './room.js'

const { key, peers } = await chooseRoom()
const query = new URLSearchParams(location.search)
const isViewer = query.has('view')
const $ = id => document.getElementById(id)

/** An editor's link yields the writer's key pair. A view-only link has only the public key. */
async function findDocument() {
  if (isViewer) return { password: key, writer: fromHex(query.get('view')), public: true }
  // A room with a chosen name has no password, so that its stored document keeps opening.
  if (!query.has('protected'))
    return isRandom(key) ? { password: key } : { title: key, public: true }
  const writer = await Encryption.createKeyPair(`writer ${key}`)
  const password = createKey(await Encryption.createSharedKey(`password ${key}`))
  const view = $('view')
  view.dataset.link = new URL(`?view=${toHex(writer.publicKey)}#${password}`, location.href).href
  view.hidden = false
  offerCopy(view, () => view.dataset.link)
  // Readers could otherwise recover the text that was deleted before they got the link.
  view.addEventListener('click', () => provider.compact().catch(showProblem))
  $('grants').append(' The view-only link lets people read it.')
  return { password, writer }
}

/** @param {{message: string}} problem */
function showProblem({ message }) {
  showNotice(`${message[0].toUpperCase()}${message.slice(1)}.`)
}

function showReadOnly() {
  $('badge').hidden = false
  $('text').className = 'read-only'
  $('invite').textContent = 'Copy view-only link'
  $('grants').textContent =
    'Your link lets you read this text. To change it, ask for the edit link.'
}

/** A protected document is another room, so the text travels there in this tab's storage. */
function openProtectedCopy() {
  const copyKey = createKey()
  try {
    sessionStorage[`text ${copyKey}`] = doc.getText().toString()
    location.assign(`?protected#${copyKey}`)
  } catch {
    showNotice('This browser cannot store the copy: allow site data, or shorten the text.')
  }
}

function takeCopiedText() {
  try {
    doc.getText().insert(0, sessionStorage[`text ${key}`] ?? '')
    sessionStorage.removeItem(`text ${key}`)
  } catch {
    // Without storage, there is no copy.
  }
}

const { title = 'editor', ...access } = await findDocument().catch(halt)
const doc = new Y.Doc()
const Provider = access.writer ? ProtectedProvider : SrpProvider
const provider = new Provider(title, doc, { peers, ...access, state: 'srpnode editor' })
const { awareness } = provider
const hue = doc.clientID % 360

function showCursor() {
  const colors = { color: `hsl(${hue} 70% 27%)`, colorLight: `hsl(${hue} 70% 50% / 25%)` }
  awareness.setLocalStateField('user', { name: visitor.name, ...colors })
}
showCursor()
takeCopiedText()
if (isViewer) showReadOnly()
$('protect').onclick = openProtectedCopy
$('name').addEventListener('change', showCursor)

// dir="auto" would also count the names at other people's cursors.
const RIGHT_TO_LEFT = /^\P{L}*[\p{sc=Hebrew}\p{sc=Arabic}\p{sc=Syriac}\p{sc=Thaana}\p{sc=Nko}]/u
const rightToLeft = Decoration.line({ attributes: { dir: 'rtl' } })

/** @param {EditorView} view */
function markDirections({ state, viewport }) {
  const marks = []
  for (let at = viewport.from; at <= viewport.to;) {
    const line = state.doc.lineAt(at)
    if (RIGHT_TO_LEFT.test(line.text)) marks.push(rightToLeft.range(line.from))
    at = line.to + 1
  }
  return Decoration.set(marks)
}

new EditorView({
  doc: doc.getText().toString(),
  parent: $('text'),
  extensions: [
    yCollab(doc.getText(), awareness),
    keymap.of([...yUndoManagerKeymap, ...standardKeymap]),
    EditorState.readOnly.of(isViewer),
    EditorView.editable.of(!isViewer),
    placeholder(isViewer ? 'Nothing is written yet' : 'Write together'),
    EditorView.lineWrapping,
    EditorView.perLineTextDirection.of(true),
    EditorView.decorations.of(markDirections),
    EditorView.contentAttributes.of({ 'aria-label': 'Shared text', tabindex: '0' })
  ]
}).focus()
keepAboveKeyboard($('text'))

function describeSaving() {
  if (provider.room?.hasHistory === false) return 'not saved'
  if (!provider.saved) return provider.connected ? 'saving …' : 'waiting to save …'
  if (!provider.connected) return 'offline'
  return provider.synced ? (isViewer ? 'view only' : 'saved') : 'loading …'
}

for (const event of ['status', 'synced', 'saved']) {
  provider.on(event, () => ($('saving').textContent = describeSaving()))
}
provider.once('synced', () => ($('protect').hidden = Boolean(access.writer)))
// explainRetention() tells of missing history.
provider.on('error', error => error.cause?.code === 'no_history' || showError(error))
provider.on('warning', showProblem)
provider.on('expired', ({ expired }) => {
  if (expired && !doc.getText().length) showNotice('The text of this room has expired.')
})
addEventListener('beforeunload', event => provider.saved || event.preventDefault())

await provider.connect()
const { redraw: clearError } = showMembers(provider.room.network, provider.room)
explainRetention(provider.room, 'srpnode yjs')
provider.on('status', ({ connected }) => connected && clearError())
provider.on('saved', ({ saved }) => saved && clearError())
