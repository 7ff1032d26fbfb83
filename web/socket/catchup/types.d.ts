// The types that the walks and the downloads share.

type CatchUpOutcome = 'complete' | 'closed' | 'unsupported'
/** A call of caughtUp(). */
type Waiter = {
    subclusterId: Uint8Array
    calledMs: number
    isListed?: boolean // so it waits only for downloads
    settle(outcome: CatchUpOutcome): void
}
/** An identity that serves pages. Its cookie proves that a request comes from our endpoint. */
type Source = {
    server: Partner
    readonly address: string // stands for its archive
    cookie?: number
    aheadMs?: number // how far its clock is ahead of `steadyMs()`
    readonly skewS: number // and of `Date.now()`
    timeouts: number // in a row
    roundTripMs?: number // smoothed
    least?: { roundTripMs: number; atMs: number }
}

/** How far we have read a room at one archive. */
type Bookmark = { cursor?: string; sinceS: number; skewS?: number }
/** A packet of a page, with its short ID. */
type Listed = { id: string; index: number }
type PageRequest = {
    room: RoomIds
    cursor?: string
    sinceS?: number
    hasState?: boolean
    isFirstVisit?: boolean
    ids?: string[] // short ones; the page has only their events
    head?: string // it asks for the fragments of this event, and for no page
}
type Listing = {
    token: string
    sent: number // how many of the wanted packets
    cursor: string // of the next page
    hasMore: boolean
    ids: string[]
    completeS: number // visits.js describes these two
    sinceS: number
    reachS: number // the server has lost no packet of the room that arrived later
    // These two respond to a request for fragments.
    state: number
    hasFirst: boolean // whether the server has the first of them
}
/** A page of which we have all packets, except for those that never arrive. */
type ReadPage = { listing: Listing; askedMs: number; hopeless: Listed[] }
/** What tells two packets with one ID apart. */
type PacketContent = { index: number; fields: Uint8Array }
/** An ID of a page, whose packet we have lacked. */
type PageSlot = {
    isRequested?: boolean
    copies: number // that the server has sent
    contents: PacketContent[] // of the packets that have come
    held: Arrived[]
}

/** What a walk or a download asks of requests.js. */
type PullOrder = {
    indexes: number[] // ascending positions in a page, or indexes of fragments
    isWanted(): boolean
    hasCome(index: number): boolean
    onRequest(burst: number[]): void
    onResponse(response: BurstResponse): void
}
type Pull = PullOrder & {
    source: Source
    request: PageRequest
    left: number[]
    fillsWindow: boolean
    responses: BurstResponse[]
    resolve(responses: BurstResponse[]): void
}
/** `sent` is unknown if the burst's own listing is lost. */
type BurstResponse = {
    burst: number[]
    listing?: Listing
    sent?: number
    arrived: number
    lost: number
}
/** A request that awaits its listing. */
type Flight = {
    source: Source
    request: PageRequest
    burst: number[]
    pull?: Pull
    onEnd?(listing: Listing | undefined): void // without a pull
    tokens: Map<string, { sentMs: number; wanted: number[] }> // of the request and its repeat
    sentMs: number
    bytes: number // that we expect
    arrivedBefore: number // the window's count at that time
    isAlone: boolean // no other burst was on its way
    isRepeated?: boolean
    timer?: unknown
}

type DownloadOptions = { signal?: AbortSignal; onProgress?: (share: number) => void }
type DownloadCall = Pick<DownloadOptions, 'onProgress'> & {
    id: string
    resolve(bytes: Uint8Array): void
    reject(reason: unknown): void
}
/**
 * Why an archive has brought nothing: it lacks the head, is of 0.21.0, cannot tell, lacks the next
 * fragment, has sent that in vain, or is at a limit.
 */
type DownloadVerdict = 'gone' | 'old' | 'unknown' | 'unfinished' | 'sent' | 'withheld'
type Download = {
    name: string // as from nameEvent()
    room: RoomIds
    head: string
    key?: string // of its mark, if it is owed
    calls: Set<DownloadCall>
    hasLookedLocally?: boolean // in the outbox, and among the stored fragments
    source?: Source // for the next step
    requested: Set<number> // the indexes that are on their way
    lacking?: number[] // before this step
    verdicts: Map<string, DownloadVerdict> // by address, since the last progress
    misses: number // likewise
    dueMs: number
    isStuck?: boolean
    isRefused?: boolean // by the program's firewall
    wholes: number // how often it has become whole
}
/** The key of stored fragments. */
type PartialLabel = { name: string; atMs: number; count: number; serial: number }
