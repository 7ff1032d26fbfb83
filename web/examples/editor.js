/** A shared text editor on Yjs. `make web` bundles it with Yjs as dist/editor.js. */

import { SrpProvider } from 'srpnode/yjs'
import * as Y from 'yjs'
import { askForRoom, showError, showState } from './room.js'

const PAUSE_MS = 2000

const area = /** @type {HTMLTextAreaElement} */ (document.getElementById('text'))
const { title, name, peers } = await askForRoom()
const doc = new Y.Doc()
const text = doc.getText()
const provider = new SrpProvider(title, doc, { peers })
provider.on('error', showError)
const { awareness } = provider
/** @type {Y.RelativePosition[]} */
let selection = []
let saveTimer

/** Shows whether the text would outlast this page. */
function saveAfterPause() {
  const show = status => {
    if (timer === saveTimer) document.getElementById('saving').textContent = status
  }
  const save = () =>
    provider.flush(Infinity).then(
      () => show('saved'),
      error => show(error.message)
    )
  const timer = setTimeout(save, PAUSE_MS)
  clearTimeout(saveTimer)
  saveTimer = timer
  show('saving …')
}

// Comparing code points keeps an edit from splitting a surrogate pair.
area.oninput = () => {
  const [before, after] = [[...text.toString()], [...area.value]]
  const shorter = Math.min(before.length, after.length)
  const behindCaret = [...area.value.slice(area.selectionEnd)].length
  let [head, tail] = [0, 0]
  while (tail < Math.min(shorter, behindCaret) && before.at(-1 - tail) === after.at(-1 - tail))
    tail++
  while (head < shorter - tail && before[head] === after[head]) head++
  const at = before.slice(0, head).join('').length
  doc.transact(() => {
    text.delete(at, before.slice(head, before.length - tail).join('').length)
    text.insert(at, after.slice(head, after.length - tail).join(''))
  })
  saveAfterPause()
}

doc.on('beforeTransaction', () => {
  const ends = [area.selectionStart, area.selectionEnd]
  selection = ends.map(index => Y.createRelativePositionFromTypeIndex(text, index, -1))
})

text.observe(({ transaction }) => {
  if (transaction.local) return
  const [start, end] = selection.map(at => Y.createAbsolutePositionFromRelativePosition(at, doc))
  area.value = text.toString()
  area.setSelectionRange(start.index, end.index)
})

function sharePosition() {
  const line = area.value.slice(0, area.selectionEnd).split('\n').length
  if (line !== awareness.getLocalState().line) awareness.setLocalState({ name, line })
}

awareness.on('change', () => {
  const others = [...awareness.getStates()].filter(([client]) => client !== doc.clientID)
  const places = others.map(([, state]) => `${state.name} is in line ${state.line}`)
  document.getElementById('people').textContent = places.join(' · ')
})

document.addEventListener('selectionchange', sharePosition)
sharePosition()
await provider.connect()
showState(provider.room.network, provider.room)
