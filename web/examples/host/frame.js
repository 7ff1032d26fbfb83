/**
 * Runs an application in a sandboxed frame, and gives it its part of this page's network. A frame
 * may ask for anything: what it gets is decided here, by what its author has signed.
 */

import {
  ClosedError,
  Encryption,
  Message,
  Peer,
  checkFiles,
  network as startNetwork,
  readManifest,
  scopeKey
} from '../../dist/srpnode.js'

// Nothing comes from a server: what runs is what the author has signed.
const POLICY = "default-src 'unsafe-inline' data: blob:; form-action 'none'"
const SANDBOX = 'allow-scripts allow-forms allow-downloads'
const TYPES = { css: 'text/css', js: 'text/javascript', svg: 'image/svg+xml' }
const SUBCLUSTERS_MAX = 32
const WAITING_MAX = 1000 // requests of an application
const SEEDED = ['createId', 'createClusterId', 'createSharedKey', 'createKeyPair']
const MESSAGE_FIELDS = Object.keys(new Message())

const library = fetch('../../dist/hosted.js').then(answer => answer.arrayBuffer())

const dataUrl = (path, bytes) =>
  new Promise(resolve => {
    const reader = new FileReader()
    reader.onload = () => resolve(reader.result)
    reader.readAsDataURL(new Blob([bytes], { type: TYPES[path.split('.').pop()] }))
  })

/**
 * One page with all files of an application in it. The policy comes first, as text: an author can
 * name elements so that document.head is another one.
 */
async function makePage(files, name) {
  const text = new TextDecoder().decode(files.get('index.html'))
  const page = new DOMParser().parseFromString(text, 'text/html')
  for (const attribute of ['src', 'href']) {
    for (const element of page.querySelectorAll(`[${attribute}]`)) {
      const path = element.getAttribute(attribute).replace(/^\.\//, '')
      if (files.has(path)) element.setAttribute(attribute, await dataUrl(path, files.get(path)))
    }
  }
  const srpnode = await dataUrl('hosted.js', await library)
  return `<!doctype html>
    <meta http-equiv="Content-Security-Policy" content="${POLICY}">
    <script type="importmap">${JSON.stringify({ imports: { srpnode } })}</script>
    <script>window.name = decodeURIComponent("${encodeURIComponent(name)}")</script>
    ${page.querySelector('html').outerHTML}`
}

/**
 * Starts an application in a frame of this page. Returns the frame, and what ends it.
 * @param {{manifest: object, files: Map<string, Uint8Array>}} application
 * @param {import('../../src/network.js').Network} network
 * @param {{name: string, seed: string}} visitor
 */
export async function start({ manifest, files }, network, visitor) {
  checkFiles(readManifest(manifest.signed), files)
  const ownSeed = await Encryption.createSharedKey(`${visitor.seed} ${manifest.id}`)
  const signingKeys = await Encryption.createKeyPair(ownSeed)
  const frame = document.createElement('iframe')
  frame.setAttribute('sandbox', SANDBOX)
  frame.srcdoc = await makePage(files, visitor.name)
  let session
  const connect = ({ source, ports: [port] }) => {
    if (!port || source !== frame.contentWindow) return
    session?.end() // the application has started again
    session = new Session(port, network, manifest, signingKeys)
  }
  const end = () => {
    removeEventListener('message', connect)
    session?.end()
    frame.remove()
  }
  addEventListener('message', connect)
  document.body.append(frame)
  return { frame, end }
}

/** What one application has of the network. It answers the requests of src/hosted.js. */
class Session {
  constructor(port, network, manifest, signingKeys) {
    this.port = port
    this.network = network
    this.manifest = manifest
    this.signingKeys = signingKeys
    this.subclusters = new Map() // by id
    this.unfinished = new Map() // settles the callback of each event that the frame works on
    this.receipts = 0
    this.waiting = 0
    this.last = Promise.resolve()
    this.operations = new Map([
      ['encrypt', ({ name, seed }) => SEEDED.includes(name) && Encryption[name](...seed)],
      ['start', request => this.inTurn(() => this.start(request))],
      ['join', request => this.inTurn(() => this.join(request))],
      ['emit', request => (request.peerId ? this.send(request) : this.publish(request))],
      ['stream', request => this.send(request)],
      ['settle', request => this.counted(() => this.settle(request))],
      ['older', request => this.counted(() => this.older(request))],
      ['find', request => this.counted(() => this.lookUp(request))],
      ['finish', ({ receipt }) => this.finish(receipt)],
      ['stop', ({ id }) => this.find(id).stopReceiving()],
      ['leave', ({ id }) => this.inTurn(() => this.leave(id))]
    ])
    this.tellReady = () => port.postMessage({ event: 'ready' })
    this.tellOffline = error => port.postMessage({ event: 'offline', error: describe(error) })
    network.on('#ready', this.tellReady).on('#offline', this.tellOffline)
    port.onmessage = ({ data }) => this.answer(data)
  }

  async answer({ number, operation, ...request }) {
    try {
      const result = await this.operations.get(operation)(request)
      this.port.postMessage({ number, result })
    } catch (error) {
      this.port.postMessage({ number, error: describe(error) })
    }
  }

  counted(work) {
    if (this.waiting >= WAITING_MAX) throw new RangeError('too many requests wait: ask again later')
    this.waiting++
    return work().finally(() => this.waiting--)
  }

  /** One request after the other: so limits hold, and each application has its turn. */
  inTurn(work) {
    const done = this.counted(() => this.last.then(work))
    this.last = done.catch(() => {})
    return done
  }

  /** An application that asks for a state gets a peer of its own, because that has the identity. */
  async start({ state }) {
    if (state && !this.own) {
      const { peerId, signingKeys, ...options } = this.network.options
      this.own = await startNetwork({ ...options, state: `application ${this.manifest.id}` })
      this.network.off('#ready', this.tellReady).off('#offline', this.tellOffline)
      this.network = this.own.on('#ready', this.tellReady).on('#offline', this.tellOffline)
    }
    return { peerId: this.network.peerId, isReady: this.network.isReady }
  }

  async join({ clusterId, sharedKey, replay, latest }) {
    if (this.subclusters.size >= SUBCLUSTERS_MAX) {
      throw new RangeError(`an application has at most ${SUBCLUSTERS_MAX} subclusters: leave one`)
    }
    const subcluster = await this.network.subcluster({
      sharedKey: scopeKey(this.manifest, clusterId, sharedKey),
      signingKeys: this.signingKeys,
      replay,
      latest
    })
    if (!this.subclusters.has(subcluster.id)) this.forwardEvents(subcluster)
    this.subclusters.set(subcluster.id, subcluster)
    return subcluster.packer.subclusterId
  }

  forwardEvents(subcluster) {
    const tell = (event, details) => this.port.postMessage({ event, id: subcluster.id, ...details })
    const tellPeer = ({ peerId, direct, reliable, publicKey }) =>
      tell('join', { peerId, direct, session: { reliable, publicKey } })
    subcluster.on('#session', tellPeer).on('#join', peer => {
      tellPeer(peer)
      peer.on('#direct', direct => tell('direct', { peerId: peer.peerId, direct }))
    })
    subcluster.on('#leave', ({ peerId }) => tell('leave', { peerId }))
    subcluster.on('#message', message => {
      const receipt = this.own && !message.peerId ? ++this.receipts : undefined
      tell('message', { ...describeMessage(message), receipt })
      return (
        receipt &&
        new Promise((resolve, reject) => this.unfinished.set(receipt, { resolve, reject }))
      )
    })
    subcluster.on('#kept', message => tell('kept', describeMessage(message)))
    subcluster.on('#undelivered', undelivered =>
      this.port.postMessage({
        event: 'undelivered',
        roomId: subcluster.id,
        undelivered,
        error: undelivered.error && describe(undelivered.error)
      })
    )
    const tellLog = () =>
      tell('log', { hasHistory: subcluster.hasHistory, synced: subcluster.synced })
    subcluster.on('#history', tellLog).on('#synced', tellLog).on('#unsynced', tellLog)
    subcluster.on('#gap', () => tell('gap'))
    subcluster.on('#error', error => tell('error', { error: describe(error) }))
    subcluster.on('#warning', error => tell('warning', { error: describe(error) }))
    tell('history', {
      hasHistory: subcluster.hasHistory,
      messages: subcluster.history().map(describeMessage)
    })
  }

  /** The subcluster of a request, or its peer. Messages to a peer that has left are reported. */
  find(id, peerId) {
    const subcluster = this.subclusters.get(id)
    if (!subcluster) throw new RangeError('this subcluster is not there')
    return peerId ? (subcluster.peers.get(peerId) ?? new Peer(subcluster, peerId)) : subcluster
  }

  publish({ id, event, value, ...how }) {
    return this.inTurn(() => this.find(id).emit(event, value, how))
  }

  /** Direct messages skip the turns, so that a slow peer holds up nothing else. */
  send({ id, peerId, event, value, ...how }) {
    const receiver = this.find(id, peerId)
    return this.counted(() => receiver[peerId ? 'emit' : 'stream'](event, value, how))
  }

  async settle({ id, peerId, timeoutMs }) {
    const { courier } = this.find(id)
    if (peerId) return courier.settle(timeoutMs, this.find(id, peerId))
    const settled = this.last.then(() => courier.settle(timeoutMs))
    if (timeoutMs === Infinity) return settled
    return Promise.race([settled, this.network.progress.sleep(timeoutMs)])
  }

  async older({ id, count, timeoutMs }) {
    return (await this.find(id).older(count, timeoutMs)).map(describeMessage)
  }

  async lookUp({ id, member, timeoutMs }) {
    await this.find(id).find(member, timeoutMs)
  }

  /** The application has finished an event, so the state may record it. */
  finish(receipt) {
    this.unfinished.get(receipt)?.resolve()
    this.unfinished.delete(receipt)
  }

  leave(id) {
    this.subclusters.get(id)?.leave()
    this.subclusters.delete(id)
  }

  end() {
    this.port.close()
    this.network.off('#ready', this.tellReady).off('#offline', this.tellOffline)
    for (const id of this.subclusters.keys()) this.leave(id)
    this.last.then(() => {
      this.own?.close()
      for (const { reject } of this.unfinished.values())
        reject(new ClosedError('the frame is gone'))
    })
  }
}

/** A cloned message would lose its fields. */
const describeMessage = message => ({
  bytes: new Uint8Array(message),
  fields: Object.fromEntries(MESSAGE_FIELDS.map(name => [name, message[name]]))
})

/** Errors lose their names on the way to a frame. */
const describe = ({ name, message, code }) => ({ name, message, code })
