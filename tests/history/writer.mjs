/** writer.py for Node.js: writer.mjs MODULE FOLDER RUN PEER... */

import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'

const [module, folder, run, ...peers] = process.argv.slice(2)
const { Encryption, network } = await import(module)
const say = (...facts) => console.log(JSON.stringify(facts))
setTimeout(() => process.exit(1), 3_600_000)

const clusterId = await Encryption.createClusterId('chat')
const net = await network({ clusterId, peers, state: folder })
const room = await net.subcluster({ sharedKey: await Encryption.createSharedKey('faults') })
room.on('said', message => say('received', Buffer.from(message).toString().trim(), message.cursor))
room.on('#gap', () => say('gap'))
for (let batch = 0; !existsSync(`${folder}/../stop`); batch++) {
  const texts = [1, 2, batch % 16 === 1 ? 70_000 : 2000].map(size => `${run}-${batch}-${size}`)
  for (const text of texts) await room.emit('said', text.padEnd(Number(text.split('-').at(-1))))
  await room.flush('1h')
  say('confirmed', ...texts)
  await sleep(300)
}
await room.flush('1h')
say('done', 0)
