/** The names that pages and Node.js programs share. */

export * from './bundle.js'
export * from './base/errors.js'
export { Message } from './base/events.js'
export { compareMessages } from './delivery/reading/history.js'
export { Network } from './network.js'
export { AttachmentError } from './rooms/attachments/layout.js'
export { Client } from './rooms/client.js'
export { GapError, NoHistoryError, NotAcceptedError, StillQueuedError } from './rooms/errors.js'
export { createSecret } from './rooms/keys.js'
export { CallError } from './rooms/members/values.js'
export { Room } from './rooms/room.js'
export { UnknownOutcomeError, UnreadableValueError } from './rooms/values/layout.js'
export { Share } from './share.js'
export { Encryption } from './wire/crypto.js'
export { Peer, Subcluster } from './subcluster.js'

/** @typedef {import('./network.js').Entry} Entry */
/** @typedef {import('./network.js').Info} Info */
/** @typedef {import('./network.js').Options} Options */
/** @typedef {import('./wire/crypto.js').KeyPair} KeyPair */
/** @typedef {import('./wire/packing.js').Value} Value */
/** @typedef {import('./subcluster.js').PublishOptions} PublishOptions */
/** @typedef {import('./subcluster.js').SendOptions} SendOptions */
/** @typedef {import('./delivery/failures.js').Undelivered} Undelivered */
/** @typedef {import('./core/route.js').PathKind} PathKind */
/** @typedef {import('./streams.js').Connection} Connection */
/** @typedef {import('./rooms/attachments/layout.js').Attachment} Attachment */
/** @typedef {import('./rooms/client.js').ClientOptions} ClientOptions */
/** @typedef {import('./rooms/client.js').JoinOptions} JoinOptions */
/** @typedef {import('./rooms/schema.js').ConsumeOptions} ConsumeOptions */
/** @typedef {import('./rooms/schema.js').Schema} Schema */
/** @typedef {import('./rooms/schema.js').Status} Status */
/** @typedef {import('./rooms/schema.js').WaitOptions} WaitOptions */
/**
 * @template {Schema} [S={}]
 * @template {import('./rooms/schema.js').EventName<S>} [Name=import('./rooms/schema.js').EventName<S>]
 * @typedef {import('./rooms/schema.js').EventOf<S, Name>} RoomEvent
 */
/**
 * @template {Schema} [S={}]
 * @template {import('./rooms/schema.js').EventName<S>} [Name=import('./rooms/schema.js').EventName<S>]
 * @typedef {import('./rooms/schema.js').WatchedEvent<S, Name>} WatchedEvent
 */

/**
 * @template {Schema} [S={}]
 * @template {import('./rooms/schema.js').EventName<S>} [Name=import('./rooms/schema.js').EventName<S>]
 * @typedef {import('./rooms/schema.js').WatchedList<S, Name>} WatchedList
 */
/**
 * @template {Schema} [S={}]
 * @template {import('./rooms/values/schema.js').ValueName<S>} [Name=import('./rooms/values/schema.js').ValueName<S>]
 * @typedef {import('./rooms/values/schema.js').ValueOf<S, Name>} RoomValue
 */
/** @typedef {import('./rooms/members/values.js').BroadcastOptions} BroadcastOptions */
/**
 * @template [Presence=any]
 * @typedef {import('./rooms/members/values.js').Member<Presence>} Member
 */
/**
 * @template [Data=any]
 * @template [Presence=any]
 * @typedef {import('./rooms/members/values.js').Broadcast<Data, Presence>} Broadcast
 */
/**
 * @template [Data=any]
 * @template [Presence=any]
 * @typedef {import('./rooms/members/values.js').Call<Data, Presence>} Call
 */
