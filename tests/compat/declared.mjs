// Finds the members and options of what the TypeScript declarations of srpnode.js export.

import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

const INDENT = 4 // as tsc writes it
const MEMBER = /^( +)(?:(?:get|set|static|readonly) )*(\w+)[?:(<]/
const OPTIONS = /(?:import\('(\.[^']*)'\)\.)?\b([A-Z]\w*Options)\b/g
// A base class, the target of an alias, or a part of an intersection or a conditional type.
const BASE = /(?:class \w+ extends |[=?&] \(?)(?:import\('(\.[^']*)'\)\.)?([A-Z]\w+)/g

const read = file => readFileSync(file, 'utf8').replace(/^ *\/\*\*.*?\*\/\n/gms, '')
const resolve = (file, path) => join(dirname(file), path.replace(/\.js$/, '.d.ts'))

function removeTypeArguments(text) {
  const shorter = text.replace(/<[^<>]*>/g, '')
  return shorter === text ? text : removeTypeArguments(shorter)
}

/** The members of the types that a pattern finds in a line. */
function follow(file, line, pattern) {
  const types = [...line.matchAll(pattern)]
  return types.flatMap(([, path, name]) => findMembers(path ? resolve(file, path) : file, name))
}

/** The members in a declaration, with their options and results, as in `latest.before`. */
function listMembers(file, declaration) {
  const path = []
  const members = []
  for (const line of declaration.split('\n')) {
    const [, indent, name] = line.match(MEMBER) ?? []
    if (!name) continue
    path.splice(indent.length / INDENT - 1, Infinity, name)
    const options = follow(file, line, OPTIONS)
    members.push(path.join('.'), ...options.map(option => [...path, option].join('.')))
  }
  return members
}

/** The members of a name that a file declares or imports, including inherited ones. */
function findMembers(file, name) {
  const text = read(file)
  const imported = `^(?:import|export) (?:type )?\\{[^}]*\\b${name}\\b[^}]*\\} from '(\\..*)'`
  const [, source] = text.match(new RegExp(imported, 'm')) ?? []
  if (source) return findMembers(resolve(file, source), name)

  const own = `^(?:export )?(?:declare )?(?:class|function|type) ${name}\\b.*\\n(?:[ }].*\\n)*`
  const [declaration = ''] = text.match(new RegExp(own, 'm')) ?? []
  const [head] = declaration.split('\n')
  return [...listMembers(file, declaration), ...follow(file, removeTypeArguments(head), BASE)]
}

/** Returns pairs of an exported name and its members. */
export function findExports(file) {
  const text = read(file)
  const own = [...text.matchAll(/^export (?:declare )?(?:class|function|type) (\w+)/gm)]
  const lists = [...text.matchAll(/^export \{(.*)\} from/gm)]
  const names = [...own, ...lists].flatMap(([, list]) => list.match(/\w+/g))
  const modules = [...text.matchAll(/^export \* from '(.*)'/gm)]
  return [
    ...names.map(name => [name, findMembers(file, name)]),
    ...modules.flatMap(([, path]) => findExports(resolve(file, path)))
  ]
}
