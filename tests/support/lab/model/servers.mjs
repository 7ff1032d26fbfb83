/** The two kinds of server. Each function links `count`, and returns their hosts and entries. */

import { Peer, RemotePeer } from '../../../reference/load.mjs'
import { Host, Program } from './network.mjs'
import { ask } from './pipe.mjs'
import { randomId } from './standins.mjs'

const PORT = 3511
const DELAY_MS = 0.05
const TICK_MIN_MS = 0.5
const UNRESTRICTED = 31

function addHosts(world, length) {
  const addresses = Array.from({ length }, (_, index) => `198.51.100.${index + 1}`)
  return addresses.map(address => new Host(world, address, 'none', DELAY_MS))
}

function makeEntry({ address }, port) {
  return { peerId: randomId(), address, port, natType: UNRESTRICTED, indexed: true }
}

/** Connects an identity's main and probe socket to its core, which runs in runner.py. */
function connectCore(host, identity, ports) {
  const { clock } = host
  let next = { tickMs: Infinity }

  function step(...datagram) {
    const nowUs = Math.ceil(clock.ms * 1000)
    const [dueUs, output] = ask('step', identity, nowUs, clock.wallMs, datagram)
    for (const [socket, address, port, hex] of output) {
      host.send(Buffer.from(hex, 'hex'), ports[socket], port, address)
    }
    const dueMs = Math.max(dueUs / 1000, clock.ms + TICK_MIN_MS)
    if (dueMs < next.tickMs) {
      next = { tickMs: dueMs }
      clock.at(dueMs, tick.bind(null, next))
    }
  }

  function tick(planned) {
    if (planned !== next) return
    next = { tickMs: Infinity }
    step()
  }

  for (const [socket, port] of ports.entries()) {
    host.sockets.set(port, (data, from) => {
      step(data.toString('hex'), from.address, from.port, socket, host.address)
    })
  }
  step()
}

/** Each server is a node with its two identities on one address. */
export function srpnode(world, count) {
  const hosts = addHosts(world, count)
  const entries = hosts.flatMap(host => {
    return [PORT, PORT + 1].map(port => ({ ...makeEntry(host, port), probePort: port + 2 }))
  })
  ask('start', entries, Math.ceil(world.clock.ms * 1000), world.clock.wallMs)
  for (const [identity, { address, port, probePort }] of entries.entries()) {
    connectCore(world.hosts.get(address), identity, [port, probePort])
  }
  return { hosts, entries }
}

/** The nodes restart with their keys, and know the new address. */
export function moveNode(host, entries, address) {
  for (const entry of entries.filter(each => each.address === host.address)) entry.address = address
  host.move(address)
  ask('start', entries, Math.ceil(host.clock.ms * 1000), host.clock.wallMs)
}

/** Each server is two reference introducers, each on its own address. */
export async function reference(world, count) {
  const hosts = addHosts(world, 2 * count)
  const entries = hosts.map(host => makeEntry(host, PORT))
  for (const [index, host] of hosts.entries()) {
    const program = new Program(host)
    program.enter()
    const peer = new Peer({ ...entries[index] }, program)
    peer.peers = entries.toSpliced(index, 1).map(entry => new RemotePeer({ ...entry }, peer))
    peer.onConnection = () => {} // without it an introducer never starts a sync
    peer.init()
    await world.clock.pass(0)
  }
  return { hosts, entries }
}
