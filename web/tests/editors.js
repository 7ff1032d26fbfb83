/** Yjs providers in virtual time, on a network with 5 % loss. */

import assert from 'node:assert/strict'
import { ProtectedProvider, SrpProvider } from 'srpnode/yjs'
import * as Y from 'yjs'
import { LogService } from './logservice.js'
import { Lab } from './rooms.js'

export function startLab(t, { history, seed, ...service } = {}) {
  const lab = Object.assign(new Lab(seed), { loss: 0.05 })
  if (history) lab.log = Object.assign(new LogService(lab, history), service)
  t.mock.method(console, 'warn', () => {})
  t.mock.method(globalThis, 'setInterval', () => {})
  t.mock.method(globalThis, 'clearTimeout', timer => timer && (timer.isCleared = true))
  t.mock.method(globalThis, 'setTimeout', (callback, ms = 0) => {
    const timer = {}
    lab.after(ms, () => timer.isCleared || callback())
    return timer
  })
  return lab
}

export async function open(lab, { host, disk, skewMs = 0, doc = new Y.Doc(), ...options } = {}) {
  if (!host) {
    host = await lab.join({ disk, skewMs }, { state: disk && 'disk' })
    host.room.leave()
    lab.log?.serve(host)
  }
  const Provider = options.writer ? ProtectedProvider : SrpProvider
  const provider = new Provider('draft', doc, { network: host.net, public: true, ...options })
  const [errors, warnings] = [[], []]
  provider.on('warning', ({ code }) => warnings.push(code))
  provider.on('error', error => errors.push(error))
  return { host, provider, errors, warnings, text: doc.getText() }
}

export async function load(lab, options) {
  const editor = await open(lab, options)
  await lab.expect(() => editor.provider.synced)
  return editor
}

/** Whether the server has the edits. Without history, `saved` never tells that a cache has them. */
export const isHeld = ({ binding, saved }) =>
  binding?.saver.lacksHistory ? binding.saver.isSettled : saved

/** Waits until a node has the edits of a document without history. */
export const flushToCache = (lab, provider) =>
  assert.rejects(lab.wait(provider.flush()), ({ cause }) => cause.code === 'no_history')

/** What a latecomer has at the moment of `synced`. */
export async function readLate(lab) {
  const { host, text } = await load(lab)
  host.crash()
  return `${text}`
}
