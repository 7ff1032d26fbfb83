/** What main_job.py does, with srpnode.js: main_job.mjs URL STATE first|again */

import assert from 'node:assert/strict'
import process from 'node:process'
import { Encryption, network, removeState } from '../../web/src/node.js'
import { doMainJob } from '../../web/tests/mainjob.js'

const TICKS_MS = 6000 // the connection to history looks for progress in this time
const [peers, state, run] = process.argv.slice(2)

const { net, report } = await doMainJob({ Encryption, network }, peers, state, run)
await assert.rejects(removeState(state), /in use/)
await new Promise(resolve => setTimeout(resolve, TICKS_MS))
console.log(JSON.stringify(report))
await net.close()
if (run === 'again') await removeState(state)
