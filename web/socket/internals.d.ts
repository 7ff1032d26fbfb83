// The types that the parts share. Socket declares none for the internals of its peer.

declare module 'socket:*'

/** What `network()` returns. */
type Bus = any
/** The `Peer` object behind it. */
type Core = any
/** An item of `core.peers`: another program or a server. */
type Partner = any
/** A decoded packet. */
type Decoded = any
type Endpoint = { address: string; port: number }
type Entry = import('./entry.js').Entry
type Outbox = import('./events.js').Outbox
type Prover = import('./proof.js').Prover
type TokenSupply = import('./credential.js').TokenSupply
