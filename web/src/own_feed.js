/** One client as both the owner and a follower of a feed. Both calls get the same room. */

/** @typedef {import('./subcluster.js').Subcluster} Subcluster */

/**
 * A follower that comes second gets the posts so far from memory, as they count as read.
 * @param {Subcluster} room  which is joined already
 * @param {import('./wire/packing.js').Packer} wanted  differs from the room in being its owner
 * @param {number} [latest]
 * @internal
 */
export function mergeOwnFeed(room, wanted, latest = Infinity) {
  const { packer } = room
  const { reader } = room.courier
  // With presence, the sessions have proved the follower's own key.
  if (reader.isInbox || (wanted.isOwner && packer.rules.presence)) {
    const how = room.isOwner ? 'key pair' : 'public key'
    throw new TypeError(`the room is joined with its owner's ${how}: leave it first`)
  }
  if (wanted.isOwner) {
    packer.signingKeys = wanted.signingKeys
    packer.isOwner = true
    room.isOwner = true
  } else if (!reader.getsOwn && !room.listenedNames.length) {
    const posts = room.history()
    const wantedPosts = posts.slice(Math.max(0, posts.length - latest))
    // The application first adds its listeners.
    room.jobs.clock.after(0, () => {
      if (!room.isClosed) for (const post of wantedPosts) room.deliver(post)
    })
  }
  reader.getsOwn = true
}
