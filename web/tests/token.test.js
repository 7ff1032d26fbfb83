/** Access tokens against the shared vectors. tests/service/test_access.py has a real node. */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, test } from 'node:test'
import { fromHex, toHex, toUint } from '../src/base/bytes.js'
import { Clock } from '../src/base/clock.js'
import { Core } from '../src/core/core.js'
import { mint } from '../src/nodejs/mint.js'
import { PING, PONG, decode, encode } from '../src/wire/packet.js'
import { EXPLANATIONS, Token, VERDICTS } from '../src/wire/token.js'

const v = JSON.parse(readFileSync(new URL('../../tests/vectors/access.json', import.meta.url)))
const NODE = { address: '192.0.2.1', port: 3511, peerId: v.nodeId }
const ping = { pingId: v.pingId, requesterPeerId: v.nodeId }

function start() {
  const [clock, sent] = [new Clock(), []]
  after(() => clock.stop())
  const link = { address: '', port: 0, natType: 31, send: (_, data) => sent.push(decode(data)) }
  const sizes = { keepAliveMs: 30_000, maxPeers: 8, cacheBytes: 1e6 }
  const own = { peerId: v.peerId, clusterId: fromHex(v.cluster), token: v.tokens[0].text }
  return { core: new Core({ ...sizes, ...own, clock, link, indexed: [NODE] }, {}), sent }
}

for (const { text, ...expected } of v.tokens) {
  test(`the proofs of ${text.split('.')[0]} match`, () => {
    const token = new Token(text)
    assert.deepEqual(expected, {
      expires_s: token.expiresMs / 1000,
      proof: toHex(token.proveToNode(ping, v.peerId).usr1),
      endpointProof: toHex(token.proveToNode(ping, v.peerId, v.endpoint).usr1),
      logProof: token.proveToLog(fromHex(v.nonce), fromHex(v.cluster), v.host).proof
    })
  })
}

test('malformed tokens and verdicts match', () => {
  for (const text of v.malformed) assert.throws(() => new Token(text), RangeError, text)
  assert.deepEqual([VERDICTS, EXPLANATIONS], [v.verdicts, v.explanations])
})

for (const { text, says } of v.mistakes) {
  test(`the error for ${text.slice(0, 30)} says "${says}"`, () => {
    assert.throws(() => new Token(text), new RegExp(says))
  })
}

for (const { issuer, user, subject } of v.subjects) {
  test(`mint() gives ${JSON.stringify(user)} the subject ${subject}`, () => {
    const token = new Token(mint(`${v.secret}\n`, user, { issuer, validForMs: '2h' }))
    assert.equal(token.claims.split(':')[2], subject)
    assert.equal(Math.round((token.expiresMs - Date.now()) / 3_600_000), 2)
  })
}

test('mint() refuses a missing user or a wrong secret, which it does not quote', () => {
  for (const user of [undefined, null, '', {}]) assert.throws(() => mint(v.secret, user), /user: /)
  assert.throws(() => mint(v.secret.slice(1), 'ann'), /^RangeError: secret: [^01]*$/)
})

test('mint() reads a secret file in UTF-8 and in both byte orders of UTF-16', () => {
  const text = `\ufeff${v.secret}\r\n`
  const files = [
    Buffer.from(text),
    Buffer.from(text, 'utf16le'),
    Buffer.from(text, 'utf16le').swap16()
  ]
  const subjectOf = secret => new Token(mint(secret, 'ann@example.org')).claims.split(':')[2]

  assert.deepEqual(files.map(subjectOf), Array(3).fill(subjectOf(v.secret)))
})

test('mint() warns of a misspelt option', t => {
  const warn = t.mock.method(console, 'warn', () => {})

  mint(v.secret, 'ann', { validFor: '5m' })

  assert.match(warn.mock.calls[0].arguments[0], /'validFor': use issuer, validForMs/)
})

test('only a node gets a proof', () => {
  const { core, sent } = start()
  const challenge = encode({ type: PING, json: ping, usr1: Uint8Array.of(0x41) })
  core.receive(v.endpoint, challenge)
  core.receive(NODE, challenge)
  const proofs = sent.filter(({ sig }) => sig.length > 1).map(({ usr1 }) => toHex(usr1))
  assert.deepEqual(proofs, [v.tokens[0].proof])
})

test('a verdict needs our cookie', () => {
  const { core } = start()
  core.peers.at(NODE).provenMs = core.clock.now()
  const json = { requesterPeerId: v.peerId, responderPeerId: v.nodeId, rejected: true }
  const verdict = { type: PONG, json, usr1: Uint8Array.of(VERDICTS.indexOf('token_revoked')) }
  core.receive(NODE, encode({ ...verdict, usr3: toUint(1, 4) }))
  assert.equal(core.access.refusal, null)
  core.receive(NODE, encode({ ...verdict, usr3: toUint(core.contacts.cookieFor(NODE), 4) }))
  assert.equal(core.access.refusal.code, 'token_revoked')
})
