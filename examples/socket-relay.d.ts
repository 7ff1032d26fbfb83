/*! From srpnode 0.22.0. SPDX-License-Identifier: Apache-2.0 */
export type Emitter = {
    on: (event: string, listener: (...values: any[]) => unknown) => unknown;
    once: (event: string, listener: (...values: any[]) => unknown) => unknown;
    off: (event: string, listener: (...values: any[]) => unknown) => unknown;
    emit: (event: string, value: any, options?: object) => Promise<any>;
};
export type Member = Emitter & {
    peerId: string;
    [key: string]: any;
};
export type EventInfo = {
    /**
     * for `download()`; a direct message has none
     */
    id: string;
    /**
     * of the payload, in bytes
     */
    size: number;
    meta: any;
    verified?: boolean;
};
export type OnDemand = {
    /**
     *   With `onDemand`, an event of over 64 KB comes without its bytes.
     */
    on: (event: string, listener: (bytes: Uint8Array | null, packet: EventInfo & {
        [key: string]: any;
    }) => unknown, options: {
        onDemand: boolean;
    }) => unknown;
};
export type Room = Emitter & OnDemand & {
    peers: Map<string, Member>;
    [key: string]: any;
};
export type Peer = Emitter & {
    subcluster(options: object): Promise<Room>;
    [key: string]: any;
};
export type Token = string | (() => string | Promise<string>) | null | undefined;
/**
 * Use this in place of `network(options)`.
 *
 * @param {object} options those of `network()`, or a saved state
 * @param {string | readonly (string | object)[]} nodes the name or IPv4 address of each server, or
 *   the output of `srpnode info --json`
 * @param {{token?: Token, replay?: boolean | number, clearSignatures?: boolean | 'accept'}}
 *   [settings] `token` is for a private server. `replay` also brings the events that earlier starts
 *   have had, except commands: all that the server still has, or those of so many milliseconds.
 *   Pass it whenever the program's own store is empty.
 *   `clearSignatures` keeps Socket's own weak signatures and its clear `meta`, for a room
 *   whose members have not all updated. With 'accept', they count, but we do not send them.
 * @returns {Promise<Peer>} the peer that `network()` returns. Its `#error` also tells of a refusal,
 *   with the name `AccessError`, and of a start that fails, with the code `unreachable`.
 *   An error with the code `events_missed` has the `room` that has lost events.
 */
export declare function connect(options: object, nodes: string | readonly (string | object)[], settings?: {
    token?: Token;
    replay?: boolean | number;
    clearSignatures?: boolean | 'accept';
}): Promise<Peer>;
/**
 * Presents another token to the servers at once, for example after a login.
 *
 * @param {Peer} peer the result of `connect()`
 * @param {Token} token as for `connect()`, or null to go on without one
 */
export declare function setToken(peer: Peer, token: Token): void;
/**
 * Waits until a message has arrived. It keeps waiting through an outage.
 *
 * @param {Peer | object} subject The result of an `emit()` stands for that message. The result of
 *   `connect()` stands for all events that the program has emitted so far.
 * @returns {Promise<void>} resolves when a server has confirmed the event. It rejects with the code
 *   `unconfirmed` if an event has waited for 30 days, the device has lost it, or the server has
 *   dropped the start of its paused upload. It rejects with `expired` if the ttl of the one event
 *   has passed, and with `closed` if the peer closes first. For a direct message, it resolves when
 *   the member has it. It rejects with `undelivered` if the message had to be given up, and with
 *   `unconfirmable` if it went out only once.
 */
export declare function sent(subject: Peer | object): Promise<void>;
/**
 * Counts the events that wait on this device for a server.
 *
 * @param {Peer} peer the result of `connect()`
 * @returns {Promise<{own: number, others: Map<string, number>}>} `others` has the events that leave
 *   only when another user logs in, by the subject of that user's token.
 */
export declare function unsent(peer: Peer): Promise<{
    own: number;
    others: Map<string, number>;
}>;
/**
 * Waits until the room's handlers have got every event that a server holds at the time of the
 * call, or until `events_missed` has told of the rest. It waits for no handler to be added or to
 * finish, but it keeps waiting while the device is offline, or no server responds and admits it.
 *
 * @param {Room} room the result of `subcluster()`, with its handlers added
 * @returns {Promise<void>} rejects with the code `closed` if the peer closes first, and with
 *   `unsupported` if all servers are too old, or are not srpnode
 */
export declare function caughtUp(room: Room): Promise<void>;
/**
 * Fetches the bytes of an event that a handler with `{ onDemand: true }` has got without them.
 * It goes before other downloads, and continues where an earlier start has stopped.
 *
 * @param {Room} room the result of `subcluster()`
 * @param {string} id as the handler has got it, in this start or an earlier one
 * @param {{signal?: AbortSignal, onProgress?: (share: number) => void}} [options] `share` grows
 *   from 0 to 1
 * @returns {Promise<Uint8Array>} It keeps waiting through an outage, and for the rest of an upload.
 *   It rejects with the signal's reason, or with the code `gone` if no server has the event,
 *   `unavailable` if only a server that does not respond may have it,
 *   `damaged` if its bytes are not the announced ones, `unsupported` if the servers are too old,
 *   and `closed` if the peer closes first.
 */
export declare function download(room: Room, id: string, options?: {
    signal?: AbortSignal;
    onProgress?: (share: number) => void;
}): Promise<Uint8Array>;
/**
 * Call this right after `subcluster()`.
 *
 * @param {Room} room
 * @returns {Map<string, Member>} everybody who has fired `#join`, by peer ID. Unlike `room.peers`,
 *   it keeps those who have left.
 */
export declare function watchMembers(room: Room): Map<string, Member>;
