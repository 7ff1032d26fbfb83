/** The types that an application's schema gives to presence, broadcasts and calls. */

/** @import { DataArguments, WaitOptions } from '../schema.js' */
/** @import { Broadcast, Call } from './values.js' */

/**
 * @template S
 * @typedef {S extends {presence: infer Presence} ? Presence : any} PresenceOf
 */

/**
 * @template S
 * @typedef {S extends {broadcasts: infer All} ? All : Record<string, any>} BroadcastsOf
 */

/**
 * A broadcast with one of these names. Testing its `name` narrows its `data`.
 * @template S
 * @template {keyof BroadcastsOf<S> & string} Name
 * @typedef {Name extends unknown ? Broadcast<BroadcastsOf<S>[Name], PresenceOf<S>, Name> : never}
 *   BroadcastOf
 */

/**
 * @template S
 * @typedef {S extends {calls: infer All} ? All : Record<string, (data: any) => any>} CallsOf
 */

/**
 * The data of a call with this signature. It is null where the signature lets a caller omit it.
 * @template Signature
 * @typedef {Signature extends (...all: infer All) => unknown
 *   ? Exclude<All[0], undefined> | ([] extends All ? null : never) : never} DataOf
 */

/**
 * @template Signature
 * @typedef {Signature extends (...all: any) => infer Result ? Awaited<Result> : never} ResultOf
 */

/**
 * @template S
 * @template {keyof CallsOf<S>} Name
 * @typedef {DataArguments<DataOf<CallsOf<S>[Name]>, WaitOptions>} CallArguments
 */

/**
 * @template S
 * @template {keyof CallsOf<S>} Name
 * @typedef {(call: Call<DataOf<CallsOf<S>[Name]>, PresenceOf<S>>) =>
 *   ResultOf<CallsOf<S>[Name]> | PromiseLike<ResultOf<CallsOf<S>[Name]>>} HandlerOf
 */

export {}
