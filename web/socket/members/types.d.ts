/** What one entry knows of a room. Peers appear by their short IDs (servers/polls.js). */
type Roster = {
    isJoined: boolean // it lists us
    isWhole: boolean // it also lists the others
    digest: string // of the room's cached packets
    members: Map<string, { silentS: number; isHard: boolean }>
    links: Set<string> // the identities to which it relays events
}
/** See routine.js. Its times are numbers of heartbeats. */
type RoomRoutine = {
    position: number // among the rooms
    join: Decoded // the last one
    joinedAt: number
    unsettledUntil: number
    walkedAt?: number
    walksDue: number
    digests?: string
}
