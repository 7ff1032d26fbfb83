/** Runs the populations that runner.py asks for, one after the other, and returns the journals. */

import { age } from './age.mjs'
import { Clock } from './clock.mjs'
import { Member, importModule } from './member.mjs'
import { Names } from './names.mjs'
import { Host } from './network.mjs'
import { ask } from './pipe.mjs'
import * as servers from './servers.mjs'
import { seed, uniform } from './standins.mjs'

const ARRIVAL_MIN_MS = 500
const JOINING_MS = 40_000
const LAST_MESSAGE_MS = 10_000
const MINUTE_MS = 60_000
const DAY_S = 86_400
const MEMBERS_PER_BLOCK = 150 // of addresses, each in a network of its own

const errors = new Set()
const warnings = []

/** A program's calls need the clock to go on, so nothing here awaits them. */
function abort(error) {
  console.error(error)
  process.exit(1)
}

async function arrive(world, population, settings) {
  const members = []
  for (const { nat, rooms, mistakes, token, start, module } of population.members) {
    const shared = population.shares_address ? members[0]?.host : null
    // A long address makes the largest pongs, which the node's reply budget must allow.
    const block = Math.floor(members.length / MEMBERS_PER_BLOCK)
    const address = `198.18.${100 + (members.length % MEMBERS_PER_BLOCK)}.${100 + block}`
    const host = shared ?? new Host(world, address, nat, population.delay_ms)
    host.loss = population.loss
    if (population.offline_s) host.planOutage(0, 1000 * population.offline_s)
    // An import takes real time, so it cannot wait for the restart that needs it.
    const isRestart = ({ kind, member }) => kind === 'restart' && member === members.length
    const ownRestarts = Number(settings.habit.includes('device.restart('))
    const starts = 1 + ownRestarts + population.disruptions.filter(isRestart).length
    const own = { ...settings, token, start, module: module ?? settings.module }
    const modules = []
    const releaseAt = start => (Array.isArray(own.module) ? own.module[start] : own.module)
    while (modules.length < starts) modules.unshift(await importModule(releaseAt(modules.length)))
    const member = new Member(host, rooms, own, mistakes, modules)
    members.push(member)
    member.start().catch(abort)
    await world.clock.pass(uniform(ARRIVAL_MIN_MS, 1000 * population.arrival_s))
  }
  return members
}

function planDisruptions(clock, disruptions, members) {
  for (const { kind, member, earliest_s, latest_s, length_s, nat } of disruptions) {
    clock.at(clock.ms + 1000 * uniform(earliest_s, latest_s), () => {
      members[member][kind](1000 * length_s, nat)
      return true
    })
  }
}

/** Returns the time from which direct messages count. */
function planOutages(clock, population, hosts) {
  const hostsPerServer = hosts.length / population.servers
  let countsFromMs = 0
  for (const { server, from_s, until_s } of population.outages) {
    for (const host of hosts.slice(server * hostsPerServer, (server + 1) * hostsPerServer)) {
      host.planOutage(1000 * from_s, 1000 * (until_s ?? Infinity))
    }
    countsFromMs = clock.ms + 1000 * (from_s + population.recovery_s)
  }
  return countsFromMs
}

function planMoves({ clock, dns }, moves, hosts, entries) {
  for (const { server, at_s, address, name } of moves) {
    clock.at(clock.ms + 1000 * at_s, () => {
      servers.moveNode(hosts[server], entries, address)
      dns.records[name] = address
    })
  }
}

function planLeaps(clock, leaps) {
  for (const { at_s, length_s } of leaps) {
    clock.at(clock.ms + 1000 * at_s, () => {
      ask('leap', Math.ceil(clock.ms * 1000), clock.wallMs, length_s)
      clock.leap(1000 * length_s)
    })
  }
}

/** Extrapolates the traffic of each host from the end of the talk. */
function planMeter(clock, { length_s, metered_s }, hosts) {
  const seconds = metered_s ?? length_s
  const count = host => host.sentBytes + host.receivedBytes
  clock.at(clock.ms + 1000 * (length_s - seconds), () => {
    const before = hosts.map(count)
    const sentBefore = hosts.map(host => host.sentBytes)
    clock.at(clock.ms + 1000 * seconds - 1, () => {
      hosts.forEach((host, at) => (host.bytesPerDay = ((count(host) - before[at]) * DAY_S) / seconds))
      hosts.forEach((host, at) => (host.sentPerDay = ((host.sentBytes - sentBefore[at]) * DAY_S) / seconds))
    })
  })
}

/** Returns a list that gets the bytes that all hosts have received, now and after each minute. */
function logDeliveries(clock, hosts) {
  const totals = []
  const log = () => {
    totals.push(hosts.reduce((sum, host) => sum + host.receivedBytes, 0))
    clock.at(clock.ms + MINUTE_MS, log)
  }
  log()
  return totals
}

/** Returns the length of each turn in seconds. Regular turns draw no random numbers. */
function planTurns({ length_s, every_s, longest_turn_s }) {
  const turns = []
  for (let total = 0; total < length_s; total += turns.at(-1)) {
    turns.push(longest_turn_s ? uniform(every_s, longest_turn_s) : every_s)
  }
  return turns
}

async function takeTurn(member, publishes) {
  for (const room of member.journal.rooms) {
    await member.say('send', room)
    if (publishes) await member.say('publish', room)
  }
}

async function talk(clock, turns, members, turnsPerPublish) {
  for (const [turn, seconds] of turns.entries()) {
    for (const [index, member] of members.entries()) {
      const publishes = (turn - index) % turnsPerPublish === 0
      takeTurn(member, publishes).catch(abort)
      await clock.pass((1000 * seconds) / members.length)
    }
  }
  await clock.pass(LAST_MESSAGE_MS)
}

/** Only the second half counts, because paths change after the last message. */
async function rest(clock, seconds, members) {
  await clock.pass(500 * seconds)
  for (const { host } of members) host.sentDatagrams = 0
  await clock.pass(500 * seconds)
}

async function run({ population, server, habit, module, seed: number }) {
  seed(String(number))
  errors.clear()
  warnings.length = 0
  // The peer's rate limits follow the minutes of the calendar.
  const clock = new Clock(uniform(1e6, 2e6))
  const dns = new Names(population.records)
  const world = { clock, hosts: new Map(), dns, mappingMs: 1000 * population.mapping_s }
  // The peers draw from the same random numbers, so a later plan would depend on the server.
  const turns = planTurns(population)

  const { hosts, entries } = await servers[server](world, population.servers)
  await clock.pass(1000 * population.uptime_s)
  const countsFromMs = planOutages(clock, population, hosts)
  planMoves(world, population.moves, hosts, entries)
  const settings = { entries: structuredClone(entries), cluster: population.cluster, habit, module }
  const members = await arrive(world, population, settings)
  if (population.aged_hours) {
    await clock.pass(JOINING_MS) // a new member would get its whole rooms
    await age(clock, population, members)
  }
  const startMs = clock.ms
  planDisruptions(clock, population.disruptions, members)
  planLeaps(clock, population.leaps)
  for (const { host } of members) host.sentDatagrams = 0
  const allHosts = [...new Set([...hosts, ...members.map(member => member.host)])]
  planMeter(clock, population, allHosts)
  const deliveredBytes = logDeliveries(clock, allHosts)
  if (population.is_idle) await clock.pass(1000 * population.length_s)
  else await talk(clock, turns, members, population.turns_per_publish)
  if (population.rest_s) await rest(clock, population.rest_s, members)
  await new Promise(setImmediate) // Node.js now reports the unhandled rejections

  return {
    start_ms: startMs,
    end_ms: clock.ms,
    counts_from_ms: countsFromMs,
    journals: members.map(member => member.report()),
    server_bytes: hosts.reduce((sum, host) => sum + host.sentBytes, 0),
    server_bytes_per_day: hosts.reduce((sum, host) => sum + host.bytesPerDay, 0),
    server_sent_per_day: hosts.reduce((sum, host) => sum + (host.sentPerDay ?? 0), 0),
    delivered_bytes: deliveredBytes,
    warnings,
    lookups: dns.lookups,
    errors: [...errors]
  }
}

process.on('unhandledRejection', error => errors.add(String(error)))
process.on('warning', ({ name }) => console.warn(name)) // the runtime warns of many listeners too
console.warn = (...words) => {
  errors.add(words.join(' '))
  warnings.push(words.join(' '))
}

try {
  let request = ask('result', null)
  for (;;) request = ask('result', await run(request))
} catch (error) {
  abort(error)
}
