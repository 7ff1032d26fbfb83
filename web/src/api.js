/** The names that pages and Node.js programs share. */

export * from './bundle.js'
export * from './errors.js'
export { Message } from './events.js'
export { compareMessages } from './history.js'
export { Network } from './network.js'
export { Encryption } from './seal.js'
export { Peer, Subcluster } from './subcluster.js'

/** @typedef {import('./network.js').Entry} Entry */
/** @typedef {import('./network.js').Info} Info */
/** @typedef {import('./network.js').Options} Options */
/** @typedef {import('./seal.js').KeyPair} KeyPair */
/** @typedef {import('./packing.js').Value} Value */
/** @typedef {import('./subcluster.js').PublishOptions} PublishOptions */
/** @typedef {import('./subcluster.js').SendOptions} SendOptions */
/** @typedef {import('./failures.js').Undelivered} Undelivered */
/** @typedef {import('./route.js').PathKind} PathKind */
/** @typedef {import('./streams.js').Connection} Connection */
