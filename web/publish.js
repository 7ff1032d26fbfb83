#!/usr/bin/env node
/** Signs an application and publishes it into a cluster: node web/publish.js --help */

import { existsSync, statSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { dirname, extname, join } from 'node:path'
import { parseArgs } from 'node:util'
import { build } from 'esbuild'
import {
  BundleError,
  Encryption,
  SilentError,
  network,
  openCatalog,
  signManifest
} from './src/node.js'

const SETTLE_MS = 500
const FETCH_MS = 20_000
const TRIES = 3

const USAGE = `node web/publish.js PAGE.html NAME VERSION [--peers URL] [--key FILE] [--cluster NAME]

  --peers    a node's URL, or the path or URL of a peers.json; by default the one beside the page
  --key      your secret key, made at the first time; by default author.key
  --cluster  where host pages look: by default "srpnode applications"`

/** The files that a page names, with what they import. The page around its frame has srpnode. */
async function collect(page) {
  const html = await readFile(page)
  const files = new Map([['index.html', new Uint8Array(html)]])
  for (const [, path] of String(html).matchAll(/\s(?:src|href)=["']?(?:\.\/)?([^"'\s>]+)/g)) {
    const source = join(dirname(page), path)
    if (statSync(source, { throwIfNoEntry: false })?.isFile()) files.set(path, await bundle(source))
  }
  return files
}

async function bundle(source) {
  if (!['.js', '.css'].includes(extname(source))) return new Uint8Array(await readFile(source))
  const hosted = {
    name: 'hosted',
    setup: ({ onResolve }) =>
      onResolve({ filter: /^srpnode$|\/srpnode\.js$/ }, () => ({ path: 'srpnode', external: true }))
  }
  const { outputFiles } = await build({
    entryPoints: [source],
    bundle: true,
    format: 'esm',
    loader: { '.png': 'dataurl', '.svg': 'dataurl', '.woff2': 'dataurl' },
    plugins: [hosted],
    write: false
  })
  return outputFiles[0].contents
}

async function loadKeys(file) {
  if (!existsSync(file)) {
    const seed = await Encryption.createSharedKey()
    await writeFile(file, Buffer.from(seed).toString('hex'), { mode: 0o600 })
  }
  return Encryption.createKeyPair(Uint8Array.from(Buffer.from(String(await readFile(file)), 'hex')))
}

async function readPeers(source) {
  if (/^https?:.*\.json$/.test(source)) {
    const response = await fetch(source)
    if (!response.ok) throw new Error(`${source} has status ${response.status}: pass a node's URL`)
    return response.json()
  }
  if (source.includes('://')) return source
  if (!existsSync(source)) throw new Error(`${source} is missing: pass a node's URL with --peers`)
  return JSON.parse(String(await readFile(source)))
}

process.on('uncaughtException', error => {
  console.error(String(error))
  process.exit(1)
})

const wait = ms => new Promise(resolve => setTimeout(resolve, ms))
const text = value => ({ type: /** @type {const} */ ('string'), default: value })
const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: {
    peers: { type: 'string' },
    key: text('author.key'),
    cluster: text('srpnode applications'),
    help: { type: 'boolean' }
  }
})
const [page, name, version] = positionals
if (values.help || positionals.length !== 3) {
  console.log(USAGE)
  process.exit(values.help ? 0 : 2)
}
const files = await collect(page)
const manifest = signManifest({ name, version: Number(version), files }, await loadKeys(values.key))
const options = {
  clusterId: await Encryption.createClusterId(values.cluster),
  peers: await readPeers(values.peers ?? join(dirname(page), 'peers.json'))
}

/** Does something with the applications of the cluster, as a peer that is new there. */
async function visit(work) {
  const net = await network(options)
  try {
    await net.ready()
    const catalog = await openCatalog(net)
    await wait(SETTLE_MS) // nodes take events of peers that they have validated
    return await work(catalog)
  } finally {
    net.close().catch(() => {}) // the next visit finds out whether everything has arrived
  }
}

/** Whether others have the application now that its author is gone. */
async function isThere(catalog) {
  await catalog.fetch(manifest, FETCH_MS)
  const newest = catalog.known.get(manifest.id)?.version
  if (newest > manifest.version) throw new BundleError(`version ${newest} is already published`)
  return newest === manifest.version
}

let isDone = false
for (let tries = 0; !isDone && tries < TRIES; tries++) {
  await visit(async catalog => {
    await catalog.publish(manifest, files)
    await wait(SETTLE_MS) // the last packets are on their way
  })
  isDone = await visit(isThere).catch(error => {
    if (error instanceof SilentError) return false
    throw error
  })
}
if (!isDone) throw new SilentError('no other peer has the application: try later')
console.log(`${name} ${version}: ${files.size} files, signed by ${manifest.author}`)
