// Reads and writes localStorage, which may be missing, forbidden or full.

/** @type {<T>(action: (storage: Storage) => T) => T | undefined} undefined if it fails */
export function useStorage(action) {
  try {
    return action(globalThis.localStorage)
  } catch {
    return undefined
  }
}

/** @type {(key: string, text: string) => boolean} whether it has worked */
export function writeItem(key, text) {
  const hasWorked = useStorage(storage => {
    storage.setItem(key, text)
    return true
  })
  return hasWorked ?? false
}

/** @param {string} key */
export function removeItem(key) {
  useStorage(storage => storage.removeItem(key))
}

/** @type {(key: string) => string | undefined} */
export function readItem(key) {
  return useStorage(storage => storage.getItem(key)) ?? undefined
}

/** @type {(key: string) => any} undefined if it is missing or damaged */
export function parseItem(key) {
  return parseJson(readItem(key))
}

/** @type {(text: string | undefined) => any} undefined if it is damaged */
export function parseJson(text) {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** @type {(prefix: string) => string[]} */
export function listKeys(prefix) {
  const list = storage => Array.from({ length: storage.length }, (_, at) => storage.key(at))
  return (useStorage(list) ?? []).filter(key => key?.startsWith(prefix))
}
