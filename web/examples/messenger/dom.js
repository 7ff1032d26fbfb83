/** Small helpers for the pages of the messenger and the team chat. */

import { showError, showNotice } from '../room.js'

const PATIENCE_MS = 1000

export const $ = id => document.getElementById(id)

export function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties)
  made.append(...children)
  return made
}

/** It ignores further clicks until its action has ended. */
export function button(text, action, className = '') {
  let running
  const onclick = () => (running ??= attempt(action).then(() => (running = null)))
  return element('button', { className, onclick }, text)
}

let problem
const dismissProblem = () => problem?.remove()

/** @param {Error} error  It replaces the previous one, and leaves all other notices. */
export function showProblem({ message }) {
  dismissProblem()
  problem = showNotice(`${message} `, button('Dismiss', dismissProblem, 'link'))
}

/**
 * Shows a notice while the work takes long, as it does in an outage.
 * @param {string} text
 * @param {() => Promise<unknown>} work
 */
export async function explainDelay(text, work) {
  let notice
  const timer = setTimeout(() => (notice = showNotice(text)), PATIENCE_MS)
  try {
    await work()
  } finally {
    clearTimeout(timer)
    notice?.remove()
  }
}

/** Returns whether the user agrees. */
export const askToErase = agreement =>
  ask('This photo will be gone for everybody, and you cannot undo that.', agreement)

/**
 * Returns a picture, or a text in its place. The author's media type is replaced: an SVG could run
 * scripts if it is opened by itself.
 * @param {BlobPart} contents
 */
export async function toImage(contents) {
  const src = URL.createObjectURL(new Blob([contents], { type: 'image/jpeg' }))
  const image = element('img', { src, alt: 'The photo' })
  await new Promise(resolve => Object.assign(image, { onload: resolve, onerror: resolve }))
  URL.revokeObjectURL(src)
  return image.naturalWidth ? image : element('i', {}, 'This browser cannot show the photo.')
}

/** @param {File} file */
export async function checkPhoto(file) {
  if ((await toImage(file)) instanceof HTMLImageElement) return
  throw new Error(`“${file.name}” is not an image that this browser can show: choose another file.`)
}

let inputs = 0
for (const type of ['click', 'input']) addEventListener(type, () => inputs++, { capture: true })

/**
 * Returns a function that tells whether the user has clicked or typed since this call. A result
 * that arrives after that must not move the view.
 */
export function watchUser() {
  const before = inputs
  return () => inputs > before
}

let unfinished = 0
addEventListener('beforeunload', event => unfinished && event.preventDefault())
addEventListener('error', ({ error }) => error && showError(error))

/** Runs an action of the user, which waits while we are offline. */
export async function attempt(action) {
  unfinished++
  try {
    await action()
  } catch (error) {
    showProblem(error)
  }
  unfinished--
}

/** @param {Node} [clicked]  Its menu stays open. */
function closeMenus(clicked = null) {
  for (const menu of document.querySelectorAll('.menu[open]')) {
    if (menu.contains(clicked)) continue
    if (menu.contains(document.activeElement)) menu.querySelector('summary').focus()
    menu.open = false
  }
}
addEventListener('pointerdown', ({ target }) => closeMenus(target))
addEventListener('keydown', ({ key }) => key === 'Escape' && closeMenus())

/** Returns whether the user agrees. */
export async function ask(question, agreement) {
  closeMenus()
  $('question').textContent = question
  $('agree').textContent = agreement
  $('dialog').returnValue = ''
  $('dialog').showModal()
  await new Promise(resolve => ($('dialog').onclose = resolve))
  return $('dialog').returnValue === 'yes'
}

/** Leaves the elements that stay where they are, so that focus and screen readers keep calm. */
export function arrange(parent, wanted) {
  const staying = new Set(wanted)
  for (const child of [...parent.children]) if (!staying.has(child)) child.remove()
  let next = parent.firstElementChild
  for (const child of wanted) {
    if (child === next) next = next.nextElementSibling
    else parent.insertBefore(child, next)
  }
}
