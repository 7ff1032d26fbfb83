/** The DNS of a run. */

import { isIPv4 } from 'node:net'

const DELAY_MS = 30

export class Names {
  lookups = [] // the time and the name of each

  /** `records` has an address for each name. A test may change it at any time. */
  constructor(records) {
    this.records = { ...records }
  }

  async resolve(program, name) {
    const { host, timers } = program
    this.lookups.push([host.clock.ms, name])
    await new Promise(resolve => timers.setTimeout(resolve, DELAY_MS))
    if (isIPv4(name)) return { address: name, family: 4 }
    if (host.isOffline || !host.isLinkUp) throw new Error('temporary failure')
    if (!this.records[name]) throw new Error('unknown node or service')
    return { address: this.records[name], family: 4 }
  }
}
