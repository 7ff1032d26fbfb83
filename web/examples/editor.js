/** A shared text editor. `make web` bundles it with Yjs and CodeMirror as dist/editor.js. */

import { standardKeymap } from '@codemirror/commands'
import { EditorState } from '@codemirror/state'
import { EditorView, keymap, placeholder } from '@codemirror/view'
import { Encryption } from 'srpnode'
import { ProtectedProvider, SrpProvider } from 'srpnode/yjs'
import { yCollab, yUndoManagerKeymap } from 'y-codemirror.next'
import * as Y from 'yjs'
import { fromHex, toHex } from '../src/base/bytes.js'
import { offerCopy } from './copy.js'
import {
  chooseRoom,
  createKey,
  isRandom,
  showError,
  showMembers,
  showNotice,
  visitor
} from './room.js'

const { key, peers } = await chooseRoom()
const query = new URLSearchParams(location.search)
const isViewer = query.has('view')

/** An editor's link yields the writer's key pair. A view-only link has only the public key. */
async function findDocument() {
  document.getElementById('protect').hidden = isViewer || query.has('protected')
  if (isViewer) return { password: key, writer: fromHex(query.get('view')) }
  // A room with a chosen name has no password, so that its stored document keeps opening.
  if (!query.has('protected')) return isRandom(key) ? { password: key } : { title: key }
  const writer = await Encryption.createKeyPair(`writer ${key}`)
  const password = createKey(await Encryption.createSharedKey(`password ${key}`))
  const view = document.getElementById('view')
  view.dataset.link = new URL(`?view=${toHex(writer.publicKey)}#${password}`, location.href).href
  view.hidden = false
  offerCopy(view, () => view.dataset.link)
  return { password, writer }
}

const { title = 'editor', ...access } = await findDocument()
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
document.getElementById('name').addEventListener('change', showCursor)

new EditorView({
  parent: document.getElementById('text'),
  extensions: [
    yCollab(doc.getText(), awareness),
    keymap.of([...yUndoManagerKeymap, ...standardKeymap]),
    EditorState.readOnly.of(isViewer),
    placeholder(isViewer ? 'Nothing is written yet' : 'Write together'),
    EditorView.lineWrapping,
    EditorView.contentAttributes.of({ 'aria-label': 'Shared text', tabindex: '0' })
  ]
}).focus()

function describeSaving() {
  if (!provider.saved) return provider.connected ? 'saving …' : 'waiting to save …'
  if (!provider.connected) return 'offline'
  return provider.synced ? (isViewer ? 'view only' : 'saved') : 'loading …'
}

for (const event of ['status', 'synced', 'saved']) {
  provider.on(event, () => (document.getElementById('saving').textContent = describeSaving()))
}
provider.on('error', showError)
provider.on('warning', ({ code, message }) => {
  if (code !== 'weak_password') showNotice(`${message[0].toUpperCase()}${message.slice(1)}.`)
})
provider.on('expired', ({ expired }) => {
  if (expired && !doc.getText().length) showNotice('The text of this room has expired.')
})
addEventListener('beforeunload', event => provider.saved || event.preventDefault())

await provider.connect()
const { redraw: clearError } = showMembers(provider.room.network, provider.room)
provider.on('status', ({ connected }) => connected && clearError())
provider.on('saved', ({ saved }) => saved && clearError())
