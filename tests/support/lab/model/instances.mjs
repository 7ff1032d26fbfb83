/**
 * Instances of socket-relay.js, because each page has its own.
 *
 * The file's body becomes a function, and each call makes an instance. Unlike repeated imports,
 * the instances share their compiled code, and the garbage collector can free them.
 */

import { readFileSync } from 'node:fs'

const IMPORT = /^import .*/gm
const EXPORT = /^export ((?:async )?function (\w+))/gm

const makers = new Map() // by folder

async function importMaker(folder) {
  const url = new URL(`../../../${folder}/socket-relay.js`, import.meta.url)
  const source = readFileSync(url, 'utf8')
  const imports = source.match(IMPORT).join(';')
  const body = source.replace(IMPORT, '').replace(EXPORT, '$1')
  const names = Array.from(source.matchAll(EXPORT), match => match[2])
  const text = `${imports}; export default () => {${body}\nreturn {${names}}}\n//# sourceURL=${url}`
  const module = await import(`data:text/javascript,${encodeURIComponent(text)}`)
  return module.default
}

/** Uses the current file, unless `release` is a version with a copy in tests/reference. */
export async function makeInstance(release) {
  const folder = typeof release === 'string' ? `reference/${release}` : '../examples'
  if (!makers.has(folder)) makers.set(folder, await importMaker(folder))
  return makers.get(folder)()
}
