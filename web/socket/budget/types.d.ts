// The types that the budget shares with the parts that send.

type Budget = import('./budget.js').Budget
/** What we send to one receiver: an upload, or the messages of a channel. */
type Flow = {
    /** The bytes that it would send now, or 0. Its own window limits them, and `turnBytes`. */
    countTurnBytes(): number
    /** Its bytes that await a response. */
    countFlyingBytes(): number
    /** Sends those of `countTurnBytes()`, and charges them to the budget. */
    takeTurn(): void
}
/** A packet or a batch that has left. */
type Departure = {
    sentMs: number
    bytes: number // 0 for a small message, which the budget does not count
    position: number // all bytes that the budget has counted, up to its end
}
