/** Rooms in virtual time, whose members record what their application sees. */

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { Internet } from '../sim/internet.js'
import { concat } from '../src/base/bytes.js'
import { useAsyncContext } from '../src/base/context.js'
import { keepAcquaintances } from '../src/nodejs/acquaintances.js'
import { openState } from '../src/delivery/state/state.js'

useAsyncContext(new AsyncLocalStorage()) // as node.js does

export const peerOf = (host, other) => host.room.peers.get(other.net.peerId)
export const numbers = count => Array.from({ length: count }, (_, i) => String(i))

/** A storage that outlives its peer. */
export function memoryDisk(entries = new Map(), files = new Map()) {
  return {
    files, // by room and name
    copy: () => memoryDisk(structuredClone(entries), structuredClone(files)),
    readFiles: async room => new Map(files.get(room)),
    async writeFiles(changes) {
      if (this.isFull) throw new Error('ENOSPC')
      for (const { room, name, bytes, isAppended, onFailure } of changes) {
        const named = files.get(room) ?? files.set(room, new Map()).get(room)
        if (!name) files.delete(room)
        else if (!bytes) named.delete(name)
        else if (isAppended && onFailure && !named.has(name)) onFailure()
        else named.set(name, concat((isAppended && named.get(name)) || new Uint8Array(), bytes))
      }
    },
    isFull: false,
    read: () => structuredClone(entries),
    async write(changes) {
      if (this.isFull) throw new Error('ENOSPC')
      for (const [key, value] of structuredClone(changes)) {
        if (value === null) entries.delete(key)
        else entries.set(key, value)
      }
    },
    close() {}
  }
}

export class Lab extends Internet {
  jitterMs = 0
  duplication = 0

  constructor(seed = 1) {
    super(seed)
    this.node = this.server()
  }

  carry(...what) {
    do this.after(this.jitterMs * this.random(), () => super.carry(...what))
    while (this.random() < this.duplication)
  }

  async join({ disk, ...properties } = {}, options = {}) {
    const state = await openState(disk && 'disk', async () => disk)
    const identity = await state.identify({ clusterId: new Uint8Array(32) })
    const all = { peers: this.node.entries, ...identity, ...options }
    const host = await this.member(all, { disk, state, heard: [], failed: [], ...properties })
    if (disk) keepAcquaintances(host.net)
    if (!host.isDeaf) host.room.on('news', message => host.heard.push(String(message).trim()))
    if (host.ignoresFailures) return host
    host.net.on('#undelivered', ({ value }) =>
      host.failed.push(Buffer.from(value).toString().trim())
    )
    return host
  }

  /** Members that list each other. */
  async gather(...homes) {
    const hosts = []
    for (const home of homes) hosts.push(await this.join(home))
    await this.expect(() => hosts.every(({ room }) => room.peers.size === hosts.length - 1))
    await this.pass(2000)
    return hosts
  }

  isolate(host) {
    this.isDropped = (...ends) => ends.includes(host)
  }

  async expect(isTrue, limitMs) {
    assert.notEqual(await this.until(isTrue, limitMs), Infinity, String(isTrue))
  }

  /** Lets time pass until a promise is settled. */
  async wait(promise, limitMs) {
    let isSettled = false
    promise.catch(() => {}).then(() => (isSettled = true))
    await this.expect(() => isSettled, limitMs)
    return promise
  }
}
