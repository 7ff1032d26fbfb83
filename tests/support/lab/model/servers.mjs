/** The two kinds of server. Each function starts one, and returns its hosts and its entries. */

import { Peer, RemotePeer } from '../../../reference/load.mjs'
import { Host, Program } from './network.mjs'
import { ask } from './pipe.mjs'
import { randomId } from './standins.mjs'

const PORT = 3511
const DELAY_MS = 0.05
const TICK_MIN_MS = 0.5
const UNRESTRICTED = 31

const addHost = (world, number) => new Host(world, `198.51.100.${number}`, 'none', DELAY_MS)

function makeEntry({ address }, port) {
  return { peerId: randomId(), address, port, natType: UNRESTRICTED, indexed: true }
}

/** Connects an identity's main and probe socket to its core, which runs in runner.py. */
function connectCore(host, identity, ports) {
  const { clock } = host
  let tickMs = Infinity

  function step(...datagram) {
    const nowUs = Math.ceil(clock.ms * 1000)
    const [dueUs, output] = ask('step', identity, nowUs, clock.wallMs, datagram)
    for (const [socket, address, port, hex] of output) {
      host.send(Buffer.from(hex, 'hex'), ports[socket], port, address)
    }
    const dueMs = Math.max(dueUs / 1000, clock.ms + TICK_MIN_MS)
    if (dueMs < tickMs) {
      tickMs = dueMs
      clock.at(dueMs, tick)
    }
  }

  function tick() {
    if (clock.ms !== tickMs) return
    tickMs = Infinity
    step()
  }

  for (const [socket, port] of ports.entries()) {
    host.sockets.set(port, (data, from) => {
      step(data.toString('hex'), from.address, from.port, socket, host.address)
    })
  }
  step()
}

/** A node with its two identities on one address. */
export function srpnode(world) {
  const host = addHost(world, 1)
  const entries = [PORT, PORT + 1].map(port => ({ ...makeEntry(host, port), probePort: port + 2 }))
  ask('start', entries, Math.ceil(world.clock.ms * 1000), world.clock.wallMs)
  entries.forEach(({ port, probePort }, identity) => connectCore(host, identity, [port, probePort]))
  return { hosts: [host], entries }
}

/** Two reference introducers, each on its own address. */
export async function reference(world) {
  const hosts = [addHost(world, 1), addHost(world, 2)]
  const entries = hosts.map(host => makeEntry(host, PORT))
  for (const [index, host] of hosts.entries()) {
    const peer = new Peer({ ...entries[index] }, new Program(host))
    peer.peers = [new RemotePeer({ ...entries[1 - index] }, peer)]
    peer.onConnection = () => {} // without it an introducer never starts a sync
    await peer.init()
  }
  return { hosts, entries }
}
