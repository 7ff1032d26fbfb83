/** The Node.js client of bulk.py: bulk.mjs stream|upload|download MODULE URL FILE */

import assert from 'node:assert/strict'
import { createReadStream, createWriteStream, readFileSync, writeFileSync } from 'node:fs'
import process from 'node:process'

const [action, module, url, file] = process.argv.slice(2)
const { Encryption, createSecret, join, network } = await import(module)
const CHUNK_BYTES = 65_536

async function measure(work) {
  const before = process.cpuUsage()
  await work()
  const { user, system } = process.cpuUsage(before)
  console.log((user + system) / 1e6)
}

async function stream() {
  const content = readFileSync(file)
  const clusterId = await Encryption.createClusterId('bench')
  const sharedKey = await Encryption.createSharedKey()
  const networks = await Promise.all([1, 2].map(() => network({ clusterId, peers: url })))
  const [sender, receiver] = await Promise.all(networks.map(net => net.subcluster({ sharedKey })))
  let receivedBytes = 0
  receiver.startServer('count', async ({ readable }) => {
    for await (const chunk of readable) receivedBytes += chunk.length
  })
  const peer = await sender.find(networks[1].peerId)
  await measure(async () => {
    const writer = (await peer.openConnection('count')).writable.getWriter()
    for (let at = 0; at < content.length; at += CHUNK_BYTES) {
      await writer.write(content.subarray(at, at + CHUNK_BYTES))
    }
    await writer.close()
  })
  await Promise.all(networks.map(net => net.close()))
  assert.equal(receivedBytes, content.length)
}

async function upload(room) {
  writeFileSync(`${file}.json`, JSON.stringify(await room.upload(createReadStream(file))))
}

async function download(room) {
  const reference = JSON.parse(readFileSync(`${file}.json`))
  await room.download(reference, { to: createWriteStream(`${file}.copy`) })
}

if (action === 'stream') {
  await stream()
} else {
  const room = await join(url, 'bench', createSecret())
  await measure(() => ({ upload, download })[action](room))
  await room.close()
}
