// The types that the files of the channel share.

type Timers = { set(action: () => void, ms: number): unknown; clear(timer: unknown): void }
/** What a relay needs: the cluster, and the peer IDs of the receiver and the sender. */
type Route = { clusterId: Uint8Array; usr3: Uint8Array; usr4: Uint8Array }
/** A relay, or the member's own endpoint with the socket that reaches it. */
type Way = Endpoint & { isDirect?: boolean; socket?: UdpSocket }
/** See ways.js. */
type Paths = {
    checkOwnEndpoint(): void
    listDetours(attempt: number): Way[]
    isDirectPathQuiet(): boolean
    findUnusedDirect(): Way | undefined
    take(way: Way): void
}
/** See postponed.js. */
type PostponedPunch = {
    introduction: Decoded // the latest one
    server: Endpoint // which has sent it
    addresses: Map<string, true> // of both ends
    attempts: number
    leftTicks: number
}
/** See docs/internals/socket-channel.md. */
type Stamp = { kind: number; seq?: number; floor?: number; serial: number; timeMs?: number }
/** `rejected` is for a message whose emit() has rejected. */
type DirectOutcome = 'confirmed' | 'undelivered' | 'unconfirmable' | 'closed' | 'rejected'
type DirectMessage = {
    packets?: Decoded[] // none while the peer seals it
    room?: string // the same
    goesOutOnce?: boolean // past the channel
    bytes: number
    numberedParts: number
    expiresMs?: number
    timer?: unknown
    outcome?: Promise<DirectOutcome>
    settle?: (outcome: DirectOutcome) => void
}
/** One packet of a message. */
type Part = {
    message: DirectMessage
    packet: Decoded
    isLast: boolean
    seq: number
    bytes: number
    state?: 'flying' | 'lost' | 'held'
    serial?: number // of its last transmission
    departure?: Departure // the same
}
