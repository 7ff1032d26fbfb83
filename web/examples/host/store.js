/** What this browser keeps: installed applications by name, and who the visitor is. */

const settle = request =>
  new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result)
    request.onerror = () => reject(request.error)
  })

let database

export async function openStore() {
  try {
    const opening = indexedDB.open('applications')
    opening.onupgradeneeded = () => opening.result.createObjectStore('installed')
    database = await settle(opening)
  } catch (cause) {
    const remedy = 'allow cookies and site data, and reload'
    throw new Error(`Applications are installed in this browser: ${remedy}.`, { cause })
  }
}

const store = mode => database.transaction('installed', mode).objectStore('installed')

/** @returns {Promise<{manifest: object, files: Map<string, Uint8Array>}[]>} */
export const loadAll = () => settle(store('readonly').getAll())
export const save = application =>
  settle(store('readwrite').put(application, application.manifest.name))
export const remove = name => settle(store('readwrite').delete(name))

/** The visitor's name, and the secret behind all keys that applications sign with. */
export function loadVisitor() {
  localStorage.seed ??= crypto.getRandomValues(new Uint8Array(32)).join()
  return { name: localStorage.name ?? '', seed: localStorage.seed }
}
