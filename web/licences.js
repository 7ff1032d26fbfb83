/** Appends the licences of the bundled libraries to the files in dist/, and puts ours beside them. */

import { appendFileSync, copyFileSync, readFileSync } from 'node:fs'

const CRYPTO = ['@noble/hashes', 'libsodium', 'libsodium-wrappers']
const YJS = ['@noble/hashes', 'lib0', 'y-protocols', 'yjs']
const CODEMIRROR = [
  ...['commands', 'language', 'state', 'streamparser', 'view'].map(name => `@codemirror/${name}`),
  ...['@lezer/common', '@lezer/highlight', '@marijn/find-cluster-break'],
  ...['crelt', 'style-mod', 'w3c-keyname', 'y-codemirror.next']
]
const BUNDLES = {
  srpnode: CRYPTO,
  hosted: CRYPTO,
  yjs: YJS,
  editor: [...YJS, ...CODEMIRROR],
  receive: ['@noble/hashes']
}

for (const [bundle, libraries] of Object.entries(BUNDLES)) {
  const notices = libraries.map(
    name => `${name}\n\n${readFileSync(`node_modules/${name}/LICENSE`)}`
  )
  const comment = `/*! srpnode.js is licensed under Apache-2.0. It uses:\n\n${notices.join('\n')}*/\n`
  appendFileSync(`dist/${bundle}.js`, comment)
}
copyFileSync('../LICENSE', 'dist/LICENSE')
