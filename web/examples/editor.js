/** A shared text editor. `make web` bundles it with Yjs and CodeMirror as dist/editor.js. */

import { standardKeymap } from '@codemirror/commands'
import { EditorView, keymap, placeholder } from '@codemirror/view'
import { SrpProvider } from 'srpnode/yjs'
import { yCollab, yUndoManagerKeymap } from 'y-codemirror.next'
import * as Y from 'yjs'
import { askForRoom, showError, showState } from './room.js'

const { title, name, peers } = await askForRoom()
const doc = new Y.Doc()
const provider = new SrpProvider(title, doc, { peers, state: 'srpnode editor' })
const { awareness } = provider
const hue = doc.clientID % 360

awareness.setLocalStateField('user', {
  name,
  color: `hsl(${hue} 70% 36%)`,
  colorLight: `hsl(${hue} 70% 50% / 25%)`
})

new EditorView({
  parent: document.getElementById('text'),
  extensions: [
    yCollab(doc.getText(), awareness),
    keymap.of([...yUndoManagerKeymap, ...standardKeymap]),
    placeholder('Write together'),
    EditorView.lineWrapping,
    EditorView.contentAttributes.of({ 'aria-label': 'Shared text' })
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
addEventListener('beforeunload', event => provider.saved || event.preventDefault())

awareness.on('change', () => {
  const others = [...awareness.getStates()].filter(([client]) => client !== doc.clientID)
  const names = others.map(([, state]) => state.user?.name ?? state.name).join(', ')
  document.getElementById('people').textContent = names && `with ${names}`
})

await provider.connect()
const clearError = showState(provider.room.network, provider.room)
provider.on('status', ({ connected }) => connected && clearError())
provider.on('saved', ({ saved }) => saved && clearError())
