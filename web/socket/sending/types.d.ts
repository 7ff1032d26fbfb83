// The types that the parts of the outbox share.

type Calendar = import('./calendar.js').Calendar
type Losses = import('./losses.js').Losses
type LossReason = 'expired' | 'aged' | 'paused' | 'damaged' | 'unstored'
type Sharing = import('./sharing.js').Sharing
type Uploads = import('./uploads.js').Uploads
type WaitingEvent = import('./waiting.js').WaitingEvent
type WaitingPacket = import('./waiting.js').WaitingPacket
type Outcome = 'confirmed' | 'unconfirmed' | 'expired' | 'closed'
type Unsent = { own: number; others: Map<string, number> }
/** The room in the outbox for an event whose packets the peer is making. */
type Admission = {
    packets: number
    isBulky: boolean
    addedMs: number
    user?: string
    serial: number
}
/** Packets that we have uploaded, and what the response will repeat. */
type Batch = {
    server: Entry
    packets: WaitingPacket[]
    echo: string
    hasLists: boolean
    departure: Departure
    repeatedMs?: number // when its list left again
}

// storage.js describes the following ones.
type SavedPacket = {
    datagram: string
    addedMs: number
    user?: string
    isCarried?: boolean
    isOverdue: boolean
}
type StoredPacket = { data: Uint8Array; addedMs: number; user?: string; isOverdue?: boolean }
type StoredEvent = {
    id: string
    addedMs: number
    ttlMs: number
    user?: string
    cluster?: string
    isOverdue?: boolean
}
type Claim = { user?: string; window?: number; seenMs: number; isPending?: boolean }
