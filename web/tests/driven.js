/** Lets a test drive this page: its server has the requests, and takes answers and events. */

const RETRY_MS = 100
const query = new URLSearchParams(location.search)
export const name = query.get('name')
let after = '' // the position of the next request
let last = Promise.resolve()

/** Asks the server until it answers. */
async function ask(path, options) {
  for (;;) {
    try {
      const answer = await fetch(`${path}?page=${name}&after=${after}`, options)
      return await answer.text()
    } catch {
      await new Promise(resolve => setTimeout(resolve, RETRY_MS))
    }
  }
}

/** Messages arrive in their order. */
export function say(message) {
  const body = JSON.stringify(message)
  last = last.then(() => ask('/say', { method: 'POST', body }))
}

/** @param {(request: any) => unknown} handle */
export async function serve(handle) {
  say({ event: 'loaded', client: name })
  for (;;) {
    const { next, requests } = JSON.parse(await ask('/requests'))
    after = next
    for (const request of requests) handle(request)
  }
}
