/** Writes the libraries in dist/ with Brotli, which is too slow for each start of the service. */

import { readFileSync, writeFileSync } from 'node:fs'
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib'

function isCurrent(path, plain) {
  try {
    return brotliDecompressSync(readFileSync(path)).equals(plain)
  } catch {
    return false
  }
}

for (const path of ['dist/srpnode.js', 'dist/yjs.js']) {
  const plain = readFileSync(path)
  if (isCurrent(`${path}.br`, plain)) continue
  writeFileSync(`${path}.br`, brotliCompressSync(plain))
}
