// Creates the parts of the module, and connects them to Socket's peer.
//
// It relies on the internals of Socket 0.5.4 and 0.6.0-rc.8. Four functions below meet the peer:
// wrapMethods() and wrapMessages() replace its methods, readPacket() sees each packet first, and
// startChecks() starts the periodic checks, except that of pool.js. We change these parts of it:
//
// what we change         in              the fault behind it
// ---------------------  --------------  ----------------------------------------------------------
// At the start:
// peers                  start.js        The peer contacts Socket's public servers.
// _listen, worker, a     start.js        rc.8 hides its core. The start hangs if a port is taken.
//   socket's bind                        Two overlapping starts of 0.5.4 create two peers.
// clusterId, cache.data  start.js        Stored buffers lose their type, and `#join` never fires.
// config                 saved.js        A saved state lacks outbox, visits and delivered events.
// Encryption.createId,   readers.js      Nothing tells whether a peer ID or a signing key outlasts
//   createKeyPair                        the program.
// sodium's conversion    keys.js         The peer converts a room's key again for each message.
//   of a public key
// getMetrics             wiring.js       rc.8 has this method only with its worker.
// the limit of listeners wiring.js,      Ours, or one for each room, cause a warning about a leak.
//                        members.js
//
// In wrapMethods() and wrapMessages():
// send                   punches.js      All messages wait behind 1024 datagrams for each punch.
//                        emits.js        One user's event would leave under the next one's token,
//                                        and a late one with its whole ttl.
//                        outgoing.js     The peer cannot prove a token, and often chooses a socket
//                                        that the receiver does not know, or that is closed.
// mcast                  eviction.js     rc.8 sends each expired packet to everybody again.
//                        outgoing.js     Events go to random peers and servers, which may be dead.
//                        emits.js        A photo floods the line. A new event overtakes old ones.
// publish                emits.js        Nothing limits an event, or tells what has become of it.
//                        order.js        A direct message overtakes an earlier event.
// emit, a room's emit    deadlines.js    The peer cuts a ttl to six hours.
// each emit, a room's    payloads.js     A Blob, a Map or a promise arrives as `{}`.
//   stream
// getPeers, ping         gossip.js       The peer meets the users of all rooms, and carries their
//                                        joins and events.
// getPeers, mcast        copies.js       Each member gets each event several times.
// mcast, onInterval      routine.js      Each heartbeat introduces all members again, in each room.
// ping                   beats.js        A heartbeat between two members takes four large datagrams.
// join                   rooms.js        Events of a room in another cluster come only by gossip.
//                        members.js      A server introduces a member long after it has vanished.
// stream                 partners.js     rc.8 cannot send to a member that it has removed.
// _message2packets       emits.js        An event that no server has got ends with the program.
//                        moves.js        Only the next heartbeat shows a new endpoint.
//                        fragments.js    Large messages of one size and millisecond share an ID.
//                        signatures.js   A signature covers only a part of the payload, and
//                                        confirms guesses of that part.
//                        meta.js         A `meta` is clear and unsigned. A small message loses it.
//                        announcements.js  Only a whole event can be verified.
//                        hellos.js       Nothing tells that a member has met us, or has restarted.
//                        direct.js       Nothing repeats a lost direct message.
// _onPublish, onPacket,  intake.js       A forged packet with an event's ID hides that event.
//   _message2packets,                    0.5.4 hands each part of its large event to its handlers.
//   onStream                             A copy of an event can come as a direct message.
// the listeners of       inbox.js,       A message without a handler is lost, and a copy of an old
//   #packet and #stream  letters.js      event runs again. Nothing tells when a handler has ended.
// on, off, once and      emitters.js     Only on() hashes an event's name, so the others miss the
//   their kin, _emit                     handlers. on() is too late for a member's first message.
// onPacket, onStream,    signatures.js,  These undo the changes above. member.on() also misses the
//   _onStream            members.js      member's events, and the messages that precede `#join`.
// query, onQuery         fragments.js    A question is lost unless it is all ASCII, as is a `meta`.
// _onQuery               queries.js      rc.8 hands a question to the program twice.
// subcluster, a room's   members.js      `#join` repeats, and nobody ever leaves. 0.5.4 encrypts an
//   emit, _emit, peers                   event once more for each member.
// a member's emit,       direct.js       Direct messages get lost, overtake each other, and flood
//   _onStream, close                     a slow line.
// _onStream              reassembly.js   A large message takes quadratic time, or never arrives.
// cache.insert,          eviction.js     A full cache sends its newest packet round for ever.
//   _onPublish
// _onPublish             emits.js        A partner's event from an outage never reaches a server.
// close                  outbox.js,      sent() and caughtUp() would wait for ever.
//                        catchup.js
//                        outgoing.js     The datagrams that wait in the peer's queue get lost.
// onDelete               eviction.js     rc.8 takes an expired packet for new if it comes again.
// cachePredicate         comparisons.js  The peer offers each packet for six hours, however old.
// sync, _onSync          comparisons.js  rc.8 gives each new partner the events of all rooms, in
//                                        the order of their IDs.
// _onSync               confirmations.js The peer never learns whether a server has its event.
// _onSync, mcast, rates, catchup.js      The peer never asks for the events that it has missed.
//   firewall
// _onIntro               retries.js      An idle pair repeats a failing punch every minute.
//                        postponed.js    A short visit pays for port guessing with each member.
// _onIntro,              ways.js         A pair that has taken the relay never punches again.
//   _onConnection
// _onConnection          pool.js         A partner that returns to a punch socket gets another one.
//                        servers.js      A server's ping from a new address keeps its old one.
// onInterval             partners.js     If two partners expire at once, a live one is removed.
// requestReflection      discovery.js    A NAT discovery hangs amid other traffic, and it asks
//                                        relayed members.
//
// While it runs:
// an entry's address,    entry.js        Any packet with the entry's ID changes them, and its
//   port, natType,                       sender would get our proofs.
//   proxy and socket
// an entry's peerId      entry.js        The peer does not use a server that has new keys.
// an entry's lastUpdate  servers.js      The peer sends to a dead server for two minutes.
// each lastUpdate        servers.js      After the clock is set back, nobody seems to be silent.
// peers                  names.js        The peer cannot look up a server's name.
// reflectionId, probed,  discovery.js    A NAT discovery hangs if a server dies, a pong is lost or
//   reflectionStage,                     the NAT has several addresses. It does not run again on
//   address, onReady                     a new network.
// address, port          moves.js        The peer's joins keep its old endpoint.
// socketPool and its     pool.js         The runtime does not read from these sockets. The peer
//   sockets                              never closes them, and ignores their errors.
// gate                   retries.js      The peer does not remember a failed punch.
// unpublished            outbox.js       The peer would send an event whose ttl has passed.
// peers, a member's      partners.js     A member keeps its path or relay, even a dead one, and the
//   write and proxy                      peer drops the messages of a member that it has removed.
// a member's lastUpdate  partners.js     rc.8 keeps a dead direct path while joins arrive.
// rates, connections,    leftovers.js    These tables only grow.
//   syncs

import { askAboutQuota, rejoinWhenAdmitted, reportRefusals } from './access/admission.js'
import { Clones } from './access/clones.js'
import {
  JOIN,
  PONG,
  PUBLISH,
  STREAM,
  findAt,
  runEachTick,
  wrap,
  wrapCallback
} from './base/base.js'
import { Budget } from './budget/budget.js'
import { CatchUp } from './catchup/catchup.js'
import { compareInOutage, offerInOutage, withholdRetained } from './catchup/comparisons.js'
import { Confirmations, takeConfirmations } from './sending/confirmations.js'
import { keepTtl, keepTtlInRoom } from './sending/deadlines.js'
import { announceBulkyEvents } from './messages/announcements.js'
import { Beats } from './paths/beats.js'
import { Copies } from './members/copies.js'
import { Rosters } from './servers/rosters.js'
import { Routine } from './members/routine.js'
import { DirectMessages } from './direct/direct.js'
import { EventsAhead, noteEventsPackets, noteTurn } from './direct/order.js'
import {
  acceptReflection,
  correctDiscovery,
  reportFailedStart,
  superviseDiscovery
} from './servers/discovery.js'
import {
  admitEvents,
  carryFreshEvents,
  keepOwnEvents,
  releaseEvents,
  skipHeldEvents
} from './sending/emits.js'
import {
  Eviction,
  evictFirst,
  rememberExpired,
  skipEvicted,
  skipExpired
} from './catchup/eviction.js'
import { escapeJson, makeHeadsUnique, unescapeJson } from './messages/fragments.js'
import { Gossip, limitReceivers, skipStrangers } from './members/gossip.js'
import { disguiseHello } from './members/hellos.js'
import { dropLeftovers } from './leftovers.js'
import { Members } from './members/members.js'
import { decryptMeta, encryptMeta } from './messages/meta.js'
import { awaitBlobs, convertPayload } from './messages/payloads.js'
import { Moves } from './members/moves.js'
import { followNames, moveEntry } from './servers/names.js'
import { noticeOutages } from './servers/outages.js'
import { Outbox } from './sending/outbox.js'
import {
  dropAfterClose,
  emptySendQueue,
  noteOwnPackets,
  proveAndRoute
} from './sending/outgoing.js'
import { Partners, sortExpiredLast } from './paths/partners.js'
import { listenOnPool } from './paths/pool.js'
import { Prover } from './access/proof.js'
import { queuePunchesApart } from './paths/punches.js'
import { skipCopiesOfQueries } from './messages/queries.js'
import { LargeEvents, LargeMessages } from './messages/reassembly.js'
import { Relays } from './servers/relays.js'
import { pauseFailingPunches } from './paths/retries.js'
import { isOwnJoinOfPartner, joinInOwnCluster, meetInEveryRoom } from './members/rooms.js'
import { trackSending } from './messages/sent.js'
import { correctFutureTimes, creditEntriesByAddress, makeProbe } from './servers/servers.js'
import { Sharing } from './sending/sharing.js'
import { signMessages, verifyMessages } from './messages/signatures.js'
import { Uploads } from './sending/uploads.js'
import { repairPeersEmitter } from './inbox/emitters.js'
import { replaceSocketsListener } from './inbox/handlers.js'
import { Inbox } from './inbox/inbox.js'
import { Intake } from './inbox/intake.js'
import { Letters } from './inbox/letters.js'
import { Memory } from './memory/memory.js'
import { Notices } from './inbox/notices.js'

const FURTHER_LISTENERS = 16 // of one event

export const catchUps = new WeakMap() // by room

/**
 * @param {Bus} peer
 * @param {Core} core
 * @param {Entry[]} entries
 * @param {TokenSupply} credential
 * @param {Given} given
 * @returns {Parts}
 */
export function attachParts(peer, core, entries, credential, given) {
  const { signing } = given
  core.getMetrics ??= async () => core.metrics
  const probe = makeProbe(core, entries)
  const eviction = new Eviction(core)
  const outbox = new Outbox(core, credential, eviction)
  trackSending(peer, () => awaitBlobs().then(() => outbox.awaitConfirmations()))
  const budget = new Budget(core)
  const sharing = new Sharing(core, entries, outbox)
  const uploads = new Uploads(core, entries, { outbox, sharing, budget })
  const confirmations = new Confirmations(core, entries, { outbox, uploads }, probe)
  const memory = new Memory(core, { credential, outbox }, given)
  const notices = new Notices(peer, core)
  const inbox = new Inbox(core, memory)
  const largeEvents = new LargeEvents(core, eviction)
  const intake = new Intake(peer, { core, memory, inbox, outbox, largeEvents })
  const catchUp = new CatchUp({ core, outbox, memory, notices, inbox, largeEvents, intake })
  const relays = new Relays(core, entries)
  const prover = new Prover(core, entries, relays, credential)
  const gossip = new Gossip(core, entries)
  const partners = new Partners(core, entries, relays, probe)
  const moves = new Moves(core, entries, relays, partners)
  const eventsAhead = new EventsAhead({ core, outbox })
  const direct = new DirectMessages({ core, entries, budget, relays, partners, eventsAhead })
  /** @type {Parts} */
  const parts = {
    core,
    entries,
    credential,
    budget,
    eventsAhead,
    outbox,
    uploads,
    confirmations,
    eviction,
    largeEvents,
    largeMessages: new LargeMessages(core, notices),
    memory,
    notices,
    inbox,
    intake,
    letters: new Letters(peer, core),
    catchUp,
    relays,
    prover,
    gossip,
    partners,
    direct,
    members: new Members(peer, { core, entries, relays, partners, direct, signing }),
    rosters: new Rosters(core, entries),
    moves
  }
  parts.beats = new Beats(parts)
  parts.copies = new Copies(parts)
  parts.routine = new Routine(parts)
  parts.clones = new Clones(parts)
  confirmations.askIsGone = catchUp.askIsGone
  parts.members.onArrival = room => catchUp.downloads.noteArrival(room)

  wrapMethods(parts)
  wrapMessages(peer, parts, signing)
  peer.setMaxListeners(peer.getMaxListeners() + FURTHER_LISTENERS)
  peer.on('#data', (packet, port, address) => readPacket(peer, parts, packet, { address, port }))
  peer.on('#join', (_packet, partner) => partners.add(partner))
  repairPeersEmitter(peer)
  startChecks(parts)
  return parts
}

/**
 * A call passes through the wrappers from left to right, and then reaches the peer's own method.
 * @param {Parts} parts
 */
function wrapMethods(parts) {
  const { core, entries, outbox, confirmations, eviction, catchUp, prover, gossip, partners } =
    parts
  const { beats, copies, rosters, routine } = parts
  const readers = [catchUp.takeListings, takeConfirmations(confirmations)]
  wrap(
    core,
    'send',
    queuePunchesApart(core),
    releaseEvents(core, outbox),
    proveAndRoute(core, prover),
    dropAfterClose(core)
  )
  wrap(
    core,
    'mcast',
    skipExpired,
    routine.holdJoins,
    noteOwnPackets(gossip, confirmations, catchUp),
    skipHeldEvents(outbox),
    copies.holdOwnCopies
  )
  wrap(core, 'publish', parts.eventsAhead.noteEvents, admitEvents(core, outbox, parts.uploads))
  wrap(core, 'getPeers', copies.skipServed, limitReceivers(core, entries, gossip))
  wrap(core, 'ping', beats.skipHeartbeats, rosters.skipSparePings, skipStrangers(core, gossip))
  wrap(core, 'stream', partners.streamToRemoved)
  wrap(core.cache, 'insert', evictFirst(eviction))
  const carry = carryFreshEvents(outbox, core, gossip, eviction)
  wrap(core, '_onPublish', carry, parts.intake.takePackets, skipEvicted(eviction))
  wrapCallback(core, 'firewall', catchUp.noteRefusals)
  wrap(core, 'onDelete', rememberExpired(eviction))
  wrap(core, 'cachePredicate', withholdRetained(core))
  wrap(core, 'sync', offerInOutage(core, gossip))
  wrap(
    core,
    '_onSync',
    beats.takeBeats,
    rosters.takeRosters,
    ...readers,
    compareInOutage(core, gossip)
  )
  wrap(core, '_onIntro', parts.direct.punchAgain, pauseFailingPunches(core, entries))
  const acceptors = [listenOnPool(core), creditEntriesByAddress(core, entries)]
  wrap(core, '_onConnection', parts.direct.notePunched, ...acceptors)
  wrap(core, 'onInterval', routine.beginHeartbeat, sortExpiredLast(core))
  wrap(core, 'requestReflection', correctDiscovery(core, entries))
  wrap(core, 'close', parts.direct.endAll, outbox.endWaits, catchUp.endWaits, emptySendQueue(core))
}

/**
 * The same for the methods between a room's calls and its packets.
 * @type {(peer: Bus, parts: Parts, signing: Signing) => void}
 */
function wrapMessages(peer, parts, signing) {
  const { core, catchUp, direct, inbox, intake, largeMessages, members, moves } = parts
  const encoders = [
    encryptMeta(core, signing),
    makeHeadsUnique,
    disguiseHello,
    signMessages(core, signing),
    announceBulkyEvents(core, signing)
  ]
  const decoders = [verifyMessages(core, signing), decryptMeta(core)]
  wrap(peer, 'emit', convertPayload, noteTurn, keepTtl)
  wrap(peer, 'subcluster', keepTtlInRoom, noteRooms(catchUp), inbox.watchRoom, members.repairRoom)
  wrap(core, 'join', members.noteJoin, joinInOwnCluster(core))
  const observers = [noteEventsPackets, keepOwnEvents, direct.takePackets, moves.noteSent]
  wrap(core, '_message2packets', intake.takeOwnEvents, ...observers, ...encoders)
  wrap(core, 'onPacket', intake.admitOnlyOurs, ...decoders, members.deliverEvent)
  wrap(core, '_onStream', direct.takeStamped, members.takeHellos, largeMessages.takeFragments)
  wrap(core, 'onStream', ...decoders, intake.skipCopiesOfEvents, members.deliverMessage)
  replaceSocketsListener(peer, '#packet', intake.noteDecoded)
  replaceSocketsListener(peer, '#stream', parts.letters.take)
  wrap(core, 'query', (query, question) => query(escapeJson(question)))
  wrap(core, '_onQuery', skipCopiesOfQueries())
  wrap(core, 'onQuery', (onQuery, question) => onQuery(unescapeJson(question)))
}

/** @type {(catchUp: CatchUp) => Wrapper} */
function noteRooms(catchUp) {
  return async (subcluster, options) => {
    const room = await subcluster(options)
    catchUps.set(room, catchUp)
    return room
  }
}

/**
 * Runs for each received packet, before the peer handles it.
 * @type {(peer: Bus, parts: Parts, packet: Decoded, from: Endpoint) => void}
 */
function readPacket(peer, parts, packet, from) {
  const { core, entries, relays, gossip, partners, moves } = parts
  const { type } = packet
  gossip.read(packet, from)
  relays.read(packet, from)
  // One pong may move an entry, then admit us there, and then release the outbox, in this order.
  if (type === PONG && !findAt(entries, from)) moveEntry(core, entries, packet, from)
  const entry = findAt(entries, from)
  if (type === PONG) {
    // A relay sends connection pongs in the names of our partners.
    if (entry && !packet.message.isConnection) {
      entry.readPong(packet)
      moves.readPong(entry, packet)
      parts.rosters.readPong(entry, packet)
      parts.clones.readPong(entry, packet)
    }
    if (!packet.message.isConnection) parts.uploads.readPong(packet, entry)
    parts.catchUp.sources.readPong(packet, from)
    acceptReflection(core, packet)
  } else if (type === STREAM && packet.usr3.toString('hex') === core.peerId) {
    partners.readMessage(packet, from)
    moves.readMessage(packet)
  } else if (type === PUBLISH && peer.subclusters.has(packet.subclusterId.toString('base64'))) {
    moves.noteEvent()
    if (entry) parts.copies.read(packet, entry)
    if (entry) parts.eventsAhead.noteReturned(packet)
  } else if (type === JOIN) {
    partners.expireDeadPath(packet)
  }
  partners.noteHeard(from)
  parts.members.read(packet, entry)
  if (entry || isOwnJoinOfPartner(core, packet, from)) meetInEveryRoom(peer, core, packet)
}

/** @param {Parts} parts */
function startChecks(parts) {
  const { core, entries, credential, outbox, confirmations, members, moves } = parts
  followNames(core, entries)
  runEachTick(core, [
    () => correctFutureTimes(core),
    () => dropLeftovers(core),
    noticeOutages(core, entries),
    () => outbox.check(),
    () => confirmations.check(),
    () => parts.uploads.check(),
    () => members.check(),
    () => parts.direct.check(),
    () => moves.check(),
    () => parts.clones.check(),
    () => parts.beats.check(),
    () => parts.copies.check(),
    () => parts.largeEvents.check(),
    () => parts.largeMessages.check(),
    () => parts.inbox.check(),
    () => parts.letters.check(),
    () => parts.notices.check(),
    () => parts.catchUp.check(),
    rejoinWhenAdmitted(core, entries),
    askAboutQuota(core, entries),
    reportRefusals(core, entries, credential),
    reportFailedStart(core, entries)
  ])
  superviseDiscovery(core, entries)
}
