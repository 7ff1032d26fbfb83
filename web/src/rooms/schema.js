/** The types of rooms. An application's schema makes them specific. */

/**
 * What an application sends, as in `join<{events: {said: {text: string}}}>(…)`. A part that is
 * left out allows any name and any data.
 * @typedef {object} Schema
 * @property {object} [events]  the data of each event, by name
 * @property {object} [values]  the data of each value, by name
 * @property {unknown} [presence]  the value of setPresence()
 * @property {object} [broadcasts]  the data of each broadcast, by name
 * @property {object} [calls]  a signature for each name, as in `{add(data: number[]): number}`
 */

/**
 * @template S
 * @typedef {S extends {events: infer Events} ? Events : Record<string, any>} EventsOf
 */

/**
 * @template S
 * @typedef {keyof EventsOf<S> & string} EventName
 */

/**
 * @template {string} [Name=string]
 * @template [Data=any]
 * @template [Cursor=string]
 * @typedef {object} RoomEvent
 * @property {Name} name
 * @property {Data} data
 * @property {string} id  the same for every reader, and for a repeat
 * @property {string} author  the proven ID of the client that sent it
 * @property {Date} time  set by the author, and not verified; a page follows the server's clock
 * @property {Cursor} cursor  its place in the room's history; null until it is stored there
 */

/**
 * An event with one of these names. Testing its `name` narrows its `data`.
 * @template S
 * @template {EventName<S>} [Name=EventName<S>]
 * @template [Cursor=string]
 * @typedef {Name extends unknown ? RoomEvent<Name, EventsOf<S>[Name], Cursor> : never} EventOf
 */

/**
 * @template S
 * @template {EventName<S>} [Name=EventName<S>]
 * @typedef {(EventOf<S, Name> & {pending: false}) | (EventOf<S, Name, null> & {pending: true})}
 *   WatchedEvent
 */

/**
 * `synced` is false while the list is loading. `expired` says that its range reaches removed events.
 * watch() always sets both. They are optional so that a plain array can take the place of a list.
 * `retentionMs` is how long the server keeps an event, while `synced` is true.
 * @template S
 * @template {EventName<S>} [Name=EventName<S>]
 * @typedef {WatchedEvent<S, Name>[] & {readonly synced?: boolean, readonly expired?: boolean,
 *   readonly retentionMs?: number}} WatchedList
 */

/**
 * The arguments after a name. Data may be omitted if it may be null.
 * @template Data, Options
 * @typedef {null extends Data ? [data?: Data, options?: Options] : [data: Data, options?: Options]}
 *   DataArguments
 */

/**
 * @typedef {object} WaitOptions
 * @property {number | string} [timeoutMs]  30 s
 * @property {AbortSignal} [signal]  ends the wait
 */

/**
 * @typedef {object} Status
 * @property {boolean} ok  whether events work now; in a room that uses only members, those
 * @property {'online' | 'connecting' | 'offline' | 'denied' | 'no_history' | 'quota' | 'closed'} code
 * @property {string} message  the reason and the remedy
 * @property {string} [membersProblem]  why presence, broadcasts and calls fail although the server
 *   responds
 */

/** @typedef {(gap: import('./errors.js').GapError) => unknown} GapHandler */

/**
 * @typedef {object} ConsumeOptions
 * @property {'start' | 'now' | (string & {}) | null} [after]  a cursor, or where to start without a
 *   saved position
 * @property {'end'} [until]  return at the end of the room's history
 * @property {AbortSignal} [signal]  return when the running handler has ended
 * @property {GapHandler | 'skip'} [onGap]  instead of throwing GapError: 'skip' goes on with newer
 *   events; after a function, it goes on with the oldest event
 * @property {(cursor: string) => unknown} [onCursor]  the position has passed events of other names
 * @property {number | string} [timeoutMs]  with `until`, for each response of the server: 30 s
 */

export {}
