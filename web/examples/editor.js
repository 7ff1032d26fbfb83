/** A shared text editor. `make web` bundles it with Yjs and CodeMirror as dist/editor.js. */

import { standardKeymap } from '@codemirror/commands'
import { EditorView, keymap, placeholder } from '@codemirror/view'
import { SrpProvider } from 'srpnode/yjs'
import { yCollab, yUndoManagerKeymap } from 'y-codemirror.next'
import * as Y from 'yjs'
import { chooseRoom, isRandom, showError, showMembers, showNotice, visitor } from './room.js'

const { key, peers } = await chooseRoom()
const doc = new Y.Doc()
// A room with a chosen name has no password, so that its stored document keeps opening.
const [title, password] = isRandom(key) ? ['editor', key] : [key, '']
const provider = new SrpProvider(title, doc, { peers, password, state: 'srpnode editor' })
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
    placeholder('Write together'),
    EditorView.lineWrapping,
    EditorView.contentAttributes.of({ 'aria-label': 'Shared text', tabindex: '0' })
  ]
}).focus()

function describeSaving() {
  if (!provider.saved) return provider.connected ? 'saving …' : 'waiting to save …'
  if (!provider.connected) return 'offline'
  return provider.synced ? 'saved' : 'loading …'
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
