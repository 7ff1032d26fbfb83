/** Who we are, and what others are called. A person is a public key in hex. */

import { Encryption } from 'srpnode'
import { toHex } from '../group.js'
import { halt, visitor } from '../room.js'

const NAME_LENGTH_MAX = 40
const NAMES_MAX = 1000
const NO_STORAGE =
  'The messenger keeps your identity in this browser: allow cookies and site data, and reload.'

/** Only `?person=` selects another identity, unless this browser has one for the whole query. */
function findProfile() {
  if (localStorage[`messenger${location.search} seed`]) return location.search
  const person = new URLSearchParams(location.search).get('person')
  return person ? `?${new URLSearchParams({ person })}` : ''
}

try {
  localStorage.getItem('')
} catch {
  halt(new Error(NO_STORAGE))
}

const profile = findProfile()

/** The key of one of our values in localStorage. */
export const item = name => `messenger${profile} ${name}`

localStorage[item('seed')] ??= await Encryption.createId().catch(halt)
localStorage[item('name')] ??= visitor.name
export const seed = localStorage[item('seed')]
export const signingKeys = await Encryption.createKeyPair(seed).catch(halt)
export const me = toHex(signingKeys.publicKey)
export const myName = () => localStorage[item('name')]

export const isKey = text => typeof text === 'string' && /^[\da-f]{64}$/.test(text)
export const toName = text =>
  typeof text === 'string' ? text.trim().slice(0, NAME_LENGTH_MAX) : ''

/** The end of our link. The key comes last, where pages of 0.4.0 look for it. */
export const myHash = () => `#${new URLSearchParams({ name: myName() })}#${me}`

/** @param {string} link  of another person */
export function readLink(link) {
  const [, query, person] = /(?:#(name=.*)(?:#|%23)|#|^)(\w+)$/.exec(link.trim()) ?? []
  if (!isKey(person) || person === me) throw new Error("That is not another person's link.")
  return { person, name: toName(new URLSearchParams(query).get('name')) }
}

/** @type {Map<string, {name: string, sentMs: number}>} so a silent member keeps its name */
const names = new Map(JSON.parse(localStorage[item('names')] ?? '[]'))

/** A person's newest line decides. Names from links and from others have no `sentMs`. */
export function learnName(person, text, sentMs = 0) {
  const name = toName(text)
  const known = names.get(person)
  if (!name || known?.sentMs >= sentMs) return
  names.delete(person) // the most recent come last
  names.set(person, { name, sentMs })
  if (name === known?.name) return
  localStorage[item('names')] = JSON.stringify([...names].slice(-NAMES_MAX))
}

/** Anybody can choose any name, so the start of the key tells namesakes apart. */
export function nameOf(person, claimed = '') {
  const name = names.get(person)?.name ?? claimed
  const isShared = [...names].some(([key, it]) => key !== person && it.name === name)
  return name && !isShared ? name : `${name || 'Somebody'} (${person.slice(0, 8)})`
}
