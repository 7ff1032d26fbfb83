// The types that the budget shares with the parts that send.

type Budget = import('./budget.js').Budget
type Flow = import('./flow.js').Flow
type Timers = { set(action: () => void, ms: number): unknown; clear(timer: unknown): void }
/** The owner of a flow. */
type Producer = {
    /** Whether it has a packet to send, and room for it in its window. */
    isReady(): boolean
    /** Its bytes that wait or are in flight. With few, it goes first. */
    countBacklog(): number
    /** Sends one packet, and returns its bytes. */
    sendNext(): number
}
/** When a packet left, and how many bytes the device had sent by then. */
type Departure = { sentMs: number; sentBytes: number }
/** A packet whose response has come, and how long it has waited in queues. */
type DelaySample = Departure & { queueMs: number }
