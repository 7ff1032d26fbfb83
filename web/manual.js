/** Renders the manual into dist/manual.js, so that each server shows the one of its version. */

import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { posix } from 'node:path'
import { Marked } from 'marked'

const FOLDERS = ['guide', 'server', 'reference', 'internals']
const SPHINX_ONLY = /^```\{include\}/

// Bookmarks of the pages that a release served under another name keep working.
const MOVED = {
  'docs/access.md': 'docs/server/access.md',
  'docs/alternatives.md': 'docs/guide/alternatives.md',
  'docs/applications.md': 'docs/guide/signed-applications.md',
  'docs/architecture.md': 'docs/internals/architecture.md',
  'docs/backup.md': 'docs/server/backup.md',
  'docs/browser.md': 'docs/guide/browser.md',
  'docs/compatibility.md': 'docs/reference/compatibility.md',
  'docs/concepts.md': 'docs/guide/concepts.md',
  'docs/counters.md': 'docs/reference/counters.md',
  'docs/delivery-protocol.md': 'docs/internals/delivery-protocol.md',
  'docs/delivery.md': 'docs/reference/delivery.md',
  'docs/embedding.md': 'docs/guide/blocking.md',
  'docs/events.md': 'docs/reference/javascript-api.md',
  'docs/federation.md': 'docs/server/federation.md',
  'docs/feeds.md': 'docs/guide/feeds.md',
  'docs/files.md': 'docs/guide/files.md',
  'docs/gateway-deployment.md': 'docs/server/gateway-deployment.md',
  'docs/history-protocol.md': 'docs/internals/history-protocol.md',
  'docs/history.md': 'docs/reference/history.md',
  'docs/hosting.md': 'docs/server/access.md:applications-and-quotas',
  'docs/install.md': 'docs/server/server.md:install',
  'docs/javascript-api.md': 'docs/reference/javascript-api.md',
  'docs/javascript.md': 'docs/guide/socket-runtime.md',
  'docs/lan.md': 'docs/guide/network.md:a-lan-without-a-server',
  'docs/limits.md': 'docs/reference/limits.md',
  'docs/members.md': 'docs/guide/members.md',
  'docs/mesh.md': 'docs/internals/paths.md:browser-mesh',
  'docs/monitoring.md': 'docs/server/monitoring.md',
  'docs/nat-lab.md': 'docs/internals/paths.md:the-nat-laboratory',
  'docs/offline.md': 'docs/reference/history.md:state',
  'docs/packaging.md': 'docs/server/server.md:install',
  'docs/paths.md': 'docs/internals/paths.md',
  'docs/performance.md': 'docs/internals/performance.md',
  'docs/platforms.md': 'docs/reference/platforms.md',
  'docs/presence.md': 'docs/reference/delivery.md:presence',
  'docs/protocol.md': 'docs/internals/protocol.md',
  'docs/python.md': 'docs/guide/network.md',
  'docs/quotas.md': 'docs/server/access.md:applications-and-quotas',
  'docs/reference/old-releases.md': 'docs/reference/compatibility.md:older-releases',
  'docs/reliability.md': 'docs/internals/reliability.md',
  'docs/security.md': 'docs/guide/security.md',
  'docs/server.md': 'docs/server/server.md',
  'docs/signed-applications.md': 'docs/guide/signed-applications.md',
  'docs/simulation.md': 'docs/internals/simulation.md',
  'docs/socket-runtime.md': 'docs/guide/socket-runtime.md',
  'docs/storage.md': 'docs/server/storage.md',
  'docs/streams.md': 'docs/guide/streams.md',
  'docs/testing.md': 'docs/guide/testing.md',
  'docs/threats.md': 'docs/internals/threats.md',
  'docs/transfer-protocol.md': 'docs/internals/transfer-protocol.md',
  'docs/troubleshooting.md': 'docs/server/monitoring.md:troubleshooting',
  'docs/tutorial.md': 'docs/guide/tutorial.md',
  'docs/upgrading.md': 'docs/server/server.md',
  'docs/watching.md': 'docs/server/monitoring.md',
  'docs/workers.md': 'docs/reference/history.md:when-an-event-is-finished',
  'docs/yjs.md': 'docs/guide/yjs.md'
}

const read = file => readFileSync(`../${file}`, 'utf8')
const listPages = folder => readdirSync(`../${folder}`).map(name => `${folder}/${name}`)
const chapters = FOLDERS.flatMap(folder => listPages(`docs/${folder}`).sort())
const files = ['README.md', 'docs/README.md', ...chapters].filter(
  file => file.endsWith('.md') && !SPHINX_ONLY.test(read(file))
)

/** @param {string} heading */
const anchorOf = heading =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, '')
    .replaceAll(' ', '-')

/**
 * Pictures are left out, and a link to a file that is no page becomes text.
 * @param {string} file
 */
function render(file) {
  const renderer = {
    image: () => '',
    html: () => '',
    heading({ depth, text, tokens }) {
      const id = `${file}:${anchorOf(text)}`
      return `<h${depth} id="${id}">${this.parser.parseInline(tokens)}</h${depth}>\n`
    },
    link({ href, tokens }) {
      if (href.includes('://')) return false
      const [path, anchor] = href.split('#')
      const target = path ? posix.join(posix.dirname(file), path) : file
      const text = this.parser.parseInline(tokens)
      return files.includes(target) ? `<a href="#${target}:${anchor ?? ''}">${text}</a>` : text
    }
  }
  return new Marked({ renderer }).parse(read(file))
}

const pages = Object.fromEntries(files.map(file => [file, render(file)]))
writeFileSync(
  'dist/manual.js',
  `export default ${JSON.stringify(pages)}\nexport const moved = ${JSON.stringify(MOVED)}\n`
)
