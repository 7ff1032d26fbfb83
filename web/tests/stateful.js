/** What a page does with its state, for tests/history/test_javascript.py through historian.js. */

const sleep = ms => new Promise(resolve => setTimeout(resolve, ms))

export const createScenes = ({ Encryption, network, removeState }) => {
  async function join({ url, application, key, state }) {
    const clusterId = await Encryption.createClusterId(application)
    const net = await network({ clusterId, peers: url, state })
    return net.subcluster({ sharedKey: await Encryption.createSharedKey(key) })
  }

  const deleteDatabase = name =>
    new Promise(resolve => (indexedDB.deleteDatabase(name).onsuccess = resolve))

  return {
    /** Three networks share a state, as tabs do. Returns what each is told, and what is left. */
    async logOut({ byHand, ...where }) {
      const { state } = where
      const nets = []
      for (let i = 0; i < 3; i++) nets.push((await join(where)).network)
      const errors = Promise.all(nets.map(net => net.once('#error')))
      if (byHand)
        await Promise.all(['state', 'lock'].map(kind => deleteDatabase(`srpnode ${kind} ${state}`)))
      else await removeState(state)
      const told = (await errors).map(({ name }, i) => [name, nets[i].isClosed])
      const left = (await indexedDB.databases()).filter(({ name }) => name.endsWith(state))
      const { network: next } = await join(where)
      await next.close()
      return { told, left, isNew: String(next.publicKey) !== String(nets[0].publicKey) }
    },

    async closeInCallback(where) {
      const room = await join(where)
      return new Promise(resolve =>
        room.on('said', async message => {
          await sleep(2)
          await room.network.close(Infinity)
          resolve(String(message))
        })
      )
    }
  }
}
