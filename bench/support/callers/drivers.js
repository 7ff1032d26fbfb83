/** For bench/calls.py: drivers.js drivers|newcomer HOST. Ten drivers move once a second. */

import { readFileSync } from 'node:fs'
import { join } from '../../../web/src/node.js'

const [role, host] = process.argv.slice(2)
const DRIVERS = 10
const enter = () => join(host, 'bench', 'the secret of the benchmark')

/** In both directions and with all headers. The newcomer has a network namespace of its own. */
function countBytes () {
  const lines = readFileSync('/proc/net/dev', 'utf8').trim().split('\n').slice(2)
  const rows = lines.map(line => line.split(':')[1].trim().split(/ +/).map(Number))
  return rows.reduce((sum, row) => sum + row[0] + row[8], 0)
}

if (role === 'drivers') {
  for (let i = 0; i < DRIVERS; i++) {
    const room = await enter()
    const move = () => room.setPresence({ lat: 52 + Math.random(), lon: 13 + Math.random() })
    move()
    setInterval(move, 1000)
  }
  console.log('ready')
} else {
  const startMs = performance.now()
  const room = await enter()
  await new Promise(resolve => room.onMembers(all => all.length === DRIVERS && resolve()))
  console.log(`done\n${(performance.now() - startMs) / 1000} ${countBytes() / 1000}`)
}
