/** Rooms with an owner at a real server, for tests/history/test_owners_javascript.py. */

const SECRET = 'The reading of the sensor in the cellar, measured this morning, is 217.'
const LONG = 70_000

/** The code of a HistoryError, or the name of another error; '' if there is none. */
const outcome = work =>
  Promise.resolve()
    .then(work)
    .then(
      () => '',
      error => error.undelivered?.[0].error.code ?? error.code ?? error.name
    )

const hex = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join('')
const synced = room => room.synced || room.once('#synced')

/** Collects the posts of a room. `count(n)` waits for so many. */
function listen(room) {
  const posts = []
  room.on('post', message => posts.push(message))
  const count = async wanted => {
    while (posts.length < wanted) await room.once('post')
    return posts.map(message => String(message).trimEnd())
  }
  return { posts, count }
}

async function post(room, ...texts) {
  for (const text of texts) await room.emit('post', text)
  await room.flush()
}

/** A request of the log protocol, without the checks of the API. */
const ask = ({ network, packer }, header) => outcome(() => network.log.request(packer, header))

/** Publishes as a client would that ignores the rule. */
function forge({ network, packer }) {
  const { packets } = packer.packOwn('post', 'forged', { clock: 1 })
  return outcome(async () => {
    await network.publisher.add({ event: 'post', packer, packets }, () => {})
    await network.flush()
  })
}

export function createScenes({ Encryption, network }) {
  const scenes = {
    async feed({ start, key }) {
      const [author, follower, stranger] = await Promise.all([start(), start(), start()])
      const writer = author.publicKey
      const [feed, followed] = await Promise.all(
        [author, follower].map(net => net.subcluster({ key, writer }))
      )
      const heard = listen(followed)
      await post(feed, 'first', 'second'.padEnd(LONG))
      await synced(followed)
      const refused = {
        emit: await outcome(() => followed.emit('post', 'spam')),
        snapshot: await outcome(() => followed.snapshot('post', 'spam', { replaces: '' })),
        erase: await outcome(() => followed.erase()),
        append: await forge(followed),
        rawErase: await ask(followed, { op: 'erase', cursor: feed.history()[0].cursor }),
        stream: await outcome(() => followed.stream('post', 'spam')),
        presence: await outcome(() => follower.subcluster({ key, writer, presence: true }))
      }
      await post(await stranger.subcluster({ key, presence: false }), 'in another room')
      await post(await stranger.subcluster({ key, writer: stranger.publicKey }), 'in a third')
      const before = await heard.count(2)
      await feed.erase()
      await post(feed, 'after')
      const late = await stranger.subcluster({ key, writer })
      return {
        refused,
        before,
        authors: heard.posts.every(each => each.verified && hex(each.author) === hex(writer)),
        after: await listen(late).count(1),
        kept: feed.history().map(String),
        joins: [author, follower].map(net => net.core.subclusters.size)
      }
    },

    async inbox({ start }) {
      const [sender, keys] = await Promise.all([start(), Encryption.createKeyPair()])
      const theirs = await sender.inbox(keys.publicKey)
      await post(theirs, SECRET, 'long'.padEnd(LONG))
      const cursor = theirs.history()[0].cursor
      const refused = {
        older: await outcome(() => theirs.older()),
        erase: await outcome(() => theirs.erase()),
        read: await ask(theirs, { op: 'read' }),
        back: await ask(theirs, { op: 'back' }),
        fetch: await ask(theirs, { op: 'fetch', cursor, offset: 0 }),
        rawErase: await ask(theirs, { op: 'erase', cursor })
      }
      const inbox = await (await start()).inbox(keys)
      const heard = listen(inbox)
      let finish
      inbox.on('post', message => message.length === LONG && new Promise(end => (finish = end)))
      const letters = await heard.count(2)
      await inbox.erase()
      finish()
      const device = await (await start({ signingKeys: keys })).inbox(keys.publicKey)
      return {
        refused,
        letters: letters.map(text => text === SECRET || text),
        authors: heard.posts.every(({ author }) => hex(author) === hex(sender.publicKey)),
        unfinished: await listen(device).count(1)
      }
    },

    /** Reads the letter and the feed of a Python client, and answers in both ways. */
    async answer({ start, key, seed }) {
      const net = await start({ signingKeys: await Encryption.createKeyPair(seed) })
      const inbox = await net.inbox(net.publicKey)
      const letters = listen(inbox)
      const [letter] = await letters.count(1)
      const [{ author }] = letters.posts
      const [news] = await listen(await net.subcluster({ key, writer: author })).count(1)
      await post(await net.inbox(author), `re: ${letter}`.padEnd(LONG))
      await post(await net.subcluster({ key, writer: net.publicKey }), `re: ${news}`)
    },

    /** Whether `sig` is the constant, of a new client's first emit() that nobody has awaited. */
    async signatures({ start, key }) {
      const signingKeys = await Encryption.createKeyPair()
      for (const presence of [true, false]) {
        const net = await start({ signingKeys })
        const room = await net.subcluster({ key, presence })
        room.emit('post', SECRET)
        room.emit('post', 'short')
        await net.close()
      }
      const room = await (await start({ signingKeys })).subcluster({ key, presence: false })
      const heard = listen(room)
      const texts = await heard.count(4)
      const { records } = await room.courier.reader.archive.page({ op: 'read' })
      const [{ sig }] = room.packer.pack('post', '')
      return {
        isConstant: [0, 2].map(i => hex(records[i].bytes).includes(hex(sig))),
        isProved: heard.posts.every(({ author, verified }) => author && verified),
        isInOrder: String(texts) === String([SECRET, 'short', SECRET, 'short'])
      }
    },

    /** With `isSent`, the events of an earlier call must arrive from the state. */
    async restart({ start, key, state, isSent }) {
      const keys = await Encryption.createKeyPair(key)
      const net = await start({ state })
      if (isSent) await net.flush()
      const reader = isSent ? await start() : net
      const feed = await reader.subcluster({ key, writer: keys })
      const inbox = await reader.inbox(isSent ? keys : keys.publicKey)
      if (isSent) return Promise.all([feed, inbox].map(room => listen(room).count(1)))
      await feed.emit('post', 'a post')
      await inbox.emit('post', 'a letter')
      await net.close(0)
    },

    async unserved({ start, key }) {
      const net = await start()
      const room = await net.subcluster({ key, writer: net.publicKey })
      const told = room.once('#error')
      const without = await start({ history: false })
      return [
        await outcome(() => post(room, SECRET)),
        (await told).code,
        await outcome(() => room.emit('post', SECRET)),
        await outcome(() => room.older()),
        await outcome(() => room.erase()),
        await outcome(() => without.inbox(net.publicKey))
      ]
    },

    /** Returns the unread count of each room, and what one more room than the log serves does. */
    async manyRooms({ start, count }) {
      const keys = await Promise.all(
        Array.from({ length: 1021 }, () => Encryption.createSharedKey())
      )
      const [writer, reader] = [await start(), await start()]
      const join = (net, key) => net.subcluster({ key, presence: false })
      await Promise.all(keys.slice(0, count).map(async key => post(await join(writer, key), 'hi')))
      const startMs = performance.now()
      const read = async key => {
        const room = await join(reader, key)
        const { posts } = listen(room)
        await synced(room)
        return posts.length
      }
      const counts = await Promise.all(keys.slice(0, -1).map(read))
      const ms = Math.round(performance.now() - startMs)
      const beyond = await outcome(() => join(reader, keys.at(-1)))
      return { unread: counts.reduce((sum, each) => sum + each), beyond, ms }
    }
  }

  const play =
    scene =>
    async ({ url, application, key, token, ...rest }) => {
      const clusterId = await Encryption.createClusterId(application)
      const started = []
      const start = async options => {
        const net = await network({ clusterId, peers: url, token, ...options })
        started.push(net)
        return net.on('#undelivered', () => {})
      }
      try {
        return await scene({ start, key: await Encryption.createSharedKey(key), ...rest })
      } finally {
        await Promise.all(started.map(net => net.close(0)))
      }
    }
  return Object.fromEntries(Object.entries(scenes).map(([name, scene]) => [name, play(scene)]))
}
