/** desk.js in Node.js, with any version of the library: desk-driver.js WEB_FOLDER */

import { createInterface } from 'node:readline'
import { makeDesk } from './desk.js'

const files = ['src/node.js', 'src/yjs.js', 'node_modules/yjs/dist/yjs.mjs']
const modules = await Promise.all(files.map(file => import(`${process.argv[2]}/${file}`)))
const desk = makeDesk(Object.assign({}, ...modules))
for await (const line of createInterface({ input: process.stdin })) {
  const { id, ...request } = JSON.parse(line)
  desk(request).then(
    result => console.log(JSON.stringify({ id, result })),
    error => console.log(JSON.stringify({ id, error: error.stack }))
  )
}
process.exit(0)
