/** A chat server on Socket.IO, which also serves the pages in a folder: chat.js FOLDER PORT */

import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { Server } from 'socket.io'

const SHOWN = 50
const [folder, port] = process.argv.slice(2)
const lines = []

/** Browsers revalidate each file, as they do with srpnode's and with Socket.IO's own. */
async function respond (request, response) {
  if (request.method === 'POST') {
    lines.push({ text: decodeURIComponent(request.url.slice(1)) })
    return response.end()
  }
  const path = request.url.replace(/\/$/, '/index.html')
  const body = await readFile(folder + path).catch(() => null)
  if (!body) return response.writeHead(404).end()
  const etag = `"${createHash('sha256').update(body).digest('hex')}"`
  const type = path.endsWith('.js') ? 'text/javascript' : 'text/html'
  const status = request.headers['if-none-match'] === etag ? 304 : 200
  response.writeHead(status, { etag, 'cache-control': 'no-cache', 'content-type': type }).end(body)
}

const server = createServer(respond)
new Server(server).on('connection', socket => socket.emit('lines', lines.slice(-SHOWN)))
server.listen(port, () => console.log('ready'))
