/** Appends the licences of the bundled libraries to the files in dist/, and puts ours beside them. */

import { appendFileSync, copyFileSync, readFileSync } from 'node:fs'

const LIBRARIES = ['@noble/hashes', 'libsodium', 'libsodium-wrappers']

const notices = LIBRARIES.map(name => `${name}\n\n${readFileSync(`node_modules/${name}/LICENSE`)}`)
const comment = `/*! srpnode.js is licensed under Apache-2.0. It uses:\n\n${notices.join('\n')}*/\n`
for (const bundle of ['srpnode', 'hosted']) appendFileSync(`dist/${bundle}.js`, comment)
copyFileSync('../LICENSE', 'dist/LICENSE')
