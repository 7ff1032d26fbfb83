/**
 * Supplies an `indexedDB` that works. When WebKit's network process ends, the one of each existing
 * document fails forever, but a new frame gets a new one.
 */

/** @type {HTMLIFrameElement | null} */
let frame = null

const current = () => frame?.contentWindow?.indexedDB ?? globalThis.indexedDB

function replaceFrame() {
  frame?.remove()
  frame = document.createElement('iframe')
  frame.style.display = 'none'
  document.head.append(frame)
}

/**
 * @template T
 * @param {(factory: IDBFactory) => Promise<T>} work  may run twice
 */
export async function withFactory(work) {
  const factory = current()
  if (!factory) throw new DOMException('IndexedDB is turned off', 'SecurityError')
  try {
    return await work(factory)
  } catch (error) {
    if (error?.name !== 'UnknownError' || !globalThis.document) throw error
    if (factory === current()) replaceFrame()
    return work(current())
  }
}
