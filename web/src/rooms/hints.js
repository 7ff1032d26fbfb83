/** Names the remedy for the habits of other libraries. TypeScript still rejects those uses. */

import { warnOnce } from '../base/warn.js'

const LIST = 'onMembers(callback) gives the list, first after a short discovery'
const REMEDIES = {
  members: LIST,
  getMembers: LIST,
  presence: 'setPresence(data) replaces your whole value, so keep it in a variable',
  emit: 'use send() for an event, or broadcast() for the present members'
}

/**
 * Reading only warns, because debuggers and mocks read every property.
 * @param {object} prototype  of rooms
 */
export function addHints(prototype) {
  for (const [name, remedy] of Object.entries(REMEDIES)) {
    Object.defineProperty(prototype, name, {
      get: () => void warnOnce(`a room has no '${name}': ${remedy}`),
      set(value) {
        const ordinary = { value, writable: true, enumerable: true, configurable: true }
        Object.defineProperty(this, name, ordinary)
      }
    })
  }
}

/**
 * Warns if a handler uses the call as its data. Only a property that calls lack reaches the proxy.
 * @param {object} prototype  of calls
 */
export function addCallHints(prototype) {
  /** @type {ProxyHandler<object>['get']} */
  const get = (target, key, call) => {
    const isMissing = !(key in target) && Object.hasOwn(call, 'data')
    if (isMissing && (key === Symbol.toPrimitive || key in Object(call.data))) {
      warnOnce(
        `the handler for '${call.name}' gets the whole call, not its data: ` +
          'use call.data, or write ({ data }) => ...'
      )
    }
    return Reflect.get(target, key, call)
  }
  Object.setPrototypeOf(prototype, new Proxy({}, { get }))
}
