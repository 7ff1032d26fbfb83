/**
 * Peers that a test drives. The requests, answers and events are those of
 * tests/reference/driver.mjs, so that tests treat both kinds of peer alike.
 */

import { sha256 } from '@noble/hashes/sha2.js'
import { randomBytes, toHex } from '../src/base/bytes.js'
import * as streaming from './streaming.js'

const REFERENCE_OPTIONS = ['kind', 'nat', 'preload', 'resume', 'blocked'] // srpnode.js has none

const fromBase64 = text => Uint8Array.from(atob(text), digit => digit.charCodeAt(0))
const digest = data => ({ size: data.length, sha256: toHex(sha256(data)) })
const shortDigest = data => digest(data).sha256.slice(0, 8)

const fetchAddresses = async url => (await (await fetch(url)).json()).map(({ address }) => address)

function randomPayload(size) {
  const bytes = new Uint8Array(size)
  for (let at = 0; at < size; at += 65_536) bytes.set(randomBytes(Math.min(65_536, size - at)), at)
  return bytes
}

export class Actor {
  /**
   * @param {{network: Function, Encryption: any}} library  srpnode.js
   * @param {(message: object) => void} say
   */
  constructor({ network, Encryption }, say) {
    this.network = network
    this.Encryption = Encryption
    this.say = say
    this.clients = new Map()
    this.errors = []
  }

  /** @param {{id: number, op: string}} request */
  async handle({ id, op, ...request }) {
    try {
      this.say({ id, result: op === 'errors' ? this.errors : await this[op](request) })
    } catch (error) {
      this.say({ id, error: String(error) })
    }
  }

  async streaming({ client, subcluster, action, to, ...options }) {
    const room = this.clients.get(client).subclusters.get(subcluster)
    return (await streaming[action](to ? room.peers.get(to) : room, options)) ?? {}
  }

  async create({ client, cluster, nodes, peerId, keepAlive, lookupUrl, roomOptions, ...options }) {
    for (const name of REFERENCE_OPTIONS) delete options[name]
    const net = await this.network({
      clusterId: await this.Encryption.createClusterId(cluster),
      peers: nodes,
      peerId,
      publishPerMinute: 1e6,
      ...(keepAlive && { keepAliveMs: keepAlive }),
      ...(lookupUrl && {
        lookup: name => (name.endsWith('.invalid') ? [] : fetchAddresses(lookupUrl))
      }),
      ...options
    })
    this.clients.set(client, { net, roomOptions, subclusters: new Map(), series: [] })
    net.on('#undelivered', () => {}) // tests judge by what arrives
    net.on('#ready', info => this.say({ event: 'ready', client, ...info }))
    net.on('#offline', error =>
      this.say({ event: 'offline', client, name: error.name, text: error.message })
    )
    return { port: 0, probePort: 0 }
  }

  async join({ client, subcluster: name }) {
    const { net, roomOptions, subclusters, series } = this.clients.get(client)
    const sharedKey = await this.Encryption.createSharedKey(name)
    const subcluster = await net.subcluster({ sharedKey, ...roomOptions })
    if (!subclusters.has(name)) {
      const tell =
        event =>
        ({ peerId, place, direct }) =>
          this.say({ event, client, subcluster: name, peerId, direct, ...place })
      subcluster.on('#join', tell('join')).on('#leave', tell('leave'))
      subcluster.on('series', message => series.push(message))
      subclusters.set(name, subcluster)
    }
    return { subclusterId: toHex(subcluster.packer.subclusterId) }
  }

  async listen({ client, subcluster, event }) {
    await this.join({ client, subcluster })
    this.clients
      .get(client)
      .subclusters.get(subcluster)
      .on(event, message =>
        this.say({
          event: 'message',
          client,
          subcluster,
          name: event,
          opened: true,
          verified: message.signed,
          isTagged: message.verified,
          peerId: message.peerId,
          hops: message.hops,
          ...digest(message)
        })
      )
    return {}
  }

  async emit({ client, subcluster, event, data, ttl }) {
    const how = ttl ? { ttlMs: ttl } : {}
    const ids = await this.clients
      .get(client)
      .subclusters.get(subcluster)
      .emit(event, fromBase64(data), how)
    return { packetIds: ids.map(toHex) }
  }

  async stream({ client, subcluster, event, data, to }) {
    const peer = this.clients.get(client).subclusters.get(subcluster).peers.get(to)
    if (!peer) throw new Error(`${client} has not met ${to}`)
    await peer.emit(event, fromBase64(data))
    return {}
  }

  roomOf({ client, subcluster }) {
    return this.clients.get(client).subclusters.get(subcluster)
  }

  /** Sends random direct messages, and returns their digests. */
  async send({ sizes, to, ...where }) {
    const peer = this.roomOf(where).peers.get(to)
    const payloads = sizes.map(randomPayload)
    for (const payload of payloads) await peer.emit('series', payload)
    return payloads.map(shortDigest)
  }

  received({ client, sender }) {
    const { series } = this.clients.get(client)
    return series.filter(({ peerId }) => peerId === sender).map(shortDigest)
  }

  async flush({ client }) {
    await this.clients.get(client).net.flush()
    return {}
  }

  members(where) {
    const describe = ({ reliable, publicKey }) => ({ reliable, key: publicKey && toHex(publicKey) })
    return Object.fromEntries(
      [...this.roomOf(where).peers].map(([id, peer]) => [id, describe(peer)])
    )
  }

  async reply({ text, ...where }) {
    const room = this.roomOf(where)
    await room.emit('thread', text, { parent: room.history('thread').at(-1) })
    return {}
  }

  thread(where) {
    return this.roomOf(where)
      .history('thread')
      .map(message => ({
        text: String(message),
        clock: message.clock,
        id: toHex(message.packetId),
        parent: message.parent && toHex(message.parent),
        author: message.author && toHex(message.author)
      }))
  }

  info({ client }) {
    const { net, subclusters } = this.clients.get(client)
    const peers = [...subclusters.values()]
      .flatMap(({ peers }) => [...peers.values()])
      .map(({ peerId, place, direct, path }) => ({ peerId, direct, path, ...place }))
    return { ...net.info, counters: net.counters, transport: net.transport, peers }
  }

  /** Sends ten unreliable messages a second, and notes when those of others arrive. */
  tick({ client, subcluster }) {
    const state = this.clients.get(client)
    const room = state.subclusters.get(subcluster)
    state.arrivals = []
    room.on('tick', () => state.arrivals.push(Date.now() / 1000))
    state.net.clock.every(100, () => room.isClosed || room.stream('tick', '', { reliable: false }))
    return {}
  }

  arrivals({ client, since }) {
    return this.clients.get(client).arrivals.filter(time => time > since)
  }

  /** The address of the server that relays to a peer: for a page, that of its gateway. */
  relay({ client, to }) {
    const { core, link } = this.clients.get(client).net
    return link.channel ? link.address : core.paths.routes.get(to).relay.address
  }

  /** Where a page stands on the ring, and to whom it is linked; null: it has met nobody. */
  place({ client, subcluster }) {
    const { net, subclusters } = this.clients.get(client)
    const known = net.direct.meshes.get(subclusters.get(subcluster).id)
    if (!known) return null
    const { record, links } = known.mesh
    return { id: record.id, position: record.position, links: [...links.keys()] }
  }

  /** Ends the channel to another page. */
  hangUp({ client, to }) {
    const { direct } = this.clients.get(client).net
    direct.end(direct.calls.get(to))
    return {}
  }

  /**
   * Offers a page a channel in the name of another one. Then it hangs up, and answers all calls with
   * nonsense.
   */
  lie({ client, subcluster, to, as }) {
    const { net, subclusters } = this.clients.get(client)
    const { mesh } = net.direct.meshes.get(subclusters.get(subcluster).id)
    const [victim, friend] = [to, as].map(id => mesh.links.get(id).record)
    mesh.close()
    net.direct.call = net.direct.take = async () => {}
    net.direct.end(net.direct.calls.get(to))
    mesh.host.offer(victim, offer => {
      const how = { number: 'lie', position: victim.position, hops: 1 }
      mesh.host.send(to, { type: 'ask', from: friend, to, offer, ...how })
    })
    mesh.host.answer = (record, offer, use) => use('nonsense')
    return {}
  }

  close({ client }) {
    this.clients.get(client).net.close()
    this.clients.delete(client)
    return {}
  }
}
