/**
 * Shares the outbox with the other tabs of a state. Each tab sends its own events. The others
 * deliver them at once, and take over those that are unconfirmed when the tab stops responding.
 */

const ROLL_CALL_MS = 500
const MISSED_MAX = 3

/** @typedef {import('../state/spool.js').Spooled} Spooled */
/** @typedef {{events: Map<string, Spooled>, missed: number}} Sibling */

export class Siblings {
  /** @type {Map<string, Sibling>} */
  busy = new Map() // tabs with unconfirmed events; their outboxes bound these

  /**
   * @param {import('../state/state.js').Tabs} tabs
   * @param {import('../../base/clock.js').Clock} clock
   * @param {object} handlers
   * @param {(key: string, stored: any) => Spooled} handlers.read
   * @param {(event: Spooled) => void} handlers.deliver
   * @param {(events: Spooled[]) => void} handlers.adopt
   * @param {(key?: string, cursor?: string) => void} handlers.removed
   */
  constructor(tabs, clock, handlers) {
    this.tabs = tabs
    this.handlers = handlers
    tabs.listen(notice => this.receive(notice))
    clock.every(ROLL_CALL_MS, () => this.callRoll())
  }

  /** @param {import('../state/state.js').Notice} notice */
  receive({ from, type, key, value }) {
    const { busy, handlers, tabs } = this
    if (busy.has(from)) busy.get(from).missed = 0
    if (type === 'call' && key === tabs.id) tabs.post({ type: 'present' })
    if (type === 'removed') {
      for (const { events } of busy.values()) events.delete(key)
      handlers.removed(key, value)
    }
    if (type !== 'stored') return
    const event = handlers.read(key, value)
    if (!busy.has(from)) busy.set(from, { events: new Map(), missed: 0 })
    busy.get(from).events.set(key, event)
    handlers.deliver(event)
  }

  /**
   * The keys of the events that other tabs are still sending.
   * @param {string} roomId
   */
  listUnconfirmed(roomId) {
    const all = [...this.busy.values()].flatMap(({ events }) => [...events.values()])
    return all.filter(({ packer }) => packer.roomId === roomId).map(({ key }) => key)
  }

  callRoll() {
    for (const [id, sibling] of this.busy) {
      if (sibling.events.size && sibling.missed++ < MISSED_MAX) {
        this.tabs.post({ type: 'call', key: id })
      } else {
        this.busy.delete(id)
        this.handlers.adopt([...sibling.events.values()])
        this.handlers.removed()
      }
    }
  }
}
