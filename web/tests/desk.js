/** What a test does with Yjs documents, in a page or in Node.js. */

export function makeDesk({ Doc, Encryption, SrpProvider, network }) {
  const providers = new Map()
  const { now } = Date
  let shared
  const actions = {
    async open(_, { title, tab = title, cluster = 'cluster', isShared, peers, state, skewMs }) {
      if (skewMs) Date.now = () => now() + skewMs
      const options = { clusterId: await Encryption.createClusterId(cluster), peers, state }
      const given = isShared ? { network: await (shared ??= network(options)) } : options
      const provider = new SrpProvider(title, new Doc(), { ...given, public: true })
      provider.on('error', error => (provider.error = error.name))
      provider.once('synced', () => (provider.loaded = `${provider.doc.getText()}`))
      providers.set(tab, provider)
    },
    async openAll(_, { titles, ...how }) {
      for (const title of titles) await actions.open(null, { title, ...how })
    },
    type: ({ doc }, { text }) => doc.getText().insert(doc.getText().length, text),
    /** Makes the log grow, but not the document. */
    scribble: ({ doc }, { size }) => void doc.getMap('sketch').set('lines', 'x'.repeat(size)),
    disconnect: provider => provider.disconnect(),
    connect: provider => provider.connect(),
    flush: provider => provider.flush(),
    close: provider => provider.destroy(),
    /** `held`: the server has the edits, if only in its cache. */
    look(provider) {
      const {
        awareness,
        connected,
        doc,
        error = '',
        expired,
        loaded = null,
        saved,
        synced
      } = provider
      const [cursors, text] = [awareness.getStates().size, `${doc.getText()}`]
      const held = provider.binding?.saver.isSettled ?? false
      return { connected, cursors, error, expired, held, loaded, saved, synced, text }
    },
    async chat(_, { title, peers, count }) {
      const net = await network({
        clusterId: await Encryption.createClusterId('srpnode chat'),
        peers
      })
      const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey(title) })
      for (let i = 0; i < count; i++) await room.emit('said', { name: 'bob', text: `line ${i}.` })
      await net.flush()
      await net.close()
    }
  }
  return async ({ action, ...how }) => (await actions[action](providers.get(how.tab), how)) ?? {}
}
