/** Keeps the keyboard's focus and a double click from going astray when a control disappears. */

const DOUBLE_CLICK_MS = 500
const DOUBLE_CLICK_PX = 16

/** @param {Element} element */
const isShown = element => element.getClientRects().length > 0 && !element.matches(':disabled')

// A repeated key would press a button, a field would open a keyboard, and an empty list is unseen.
const NO_HEIRS = 'button, input, :empty:not(img)'

/** @param {Element} element */
const mayInherit = element => isShown(element) && !element.matches(NO_HEIRS)

/** Where an element and its ancestors are, from the inside out. */
function listPlaces(element) {
  const parent = element.parentElement
  if (!parent) return []
  return [{ parent, index: [...parent.children].indexOf(element) }, ...listPlaces(parent)]
}

/** The element that now has the nearest of these places. */
function findHeir(places) {
  for (const { parent, index } of places) {
    const children = [...parent.children]
    const heir = children.slice(index).find(mayInherit) ?? children.findLast(mayInherit)
    if (heir) return heir
  }
}

/** Call it once. Without it, the focus drops to the page, and a screen reader starts again. */
export function keepFocus() {
  let focused
  let places = []
  addEventListener('focusin', ({ target }) => {
    focused = target
    places = listPlaces(focused)
  })
  addEventListener('pointerdown', () => (focused = null))

  function passOn() {
    if (!focused || ![focused, document.body].includes(document.activeElement)) return
    if (isShown(focused)) {
      places = listPlaces(focused)
      return
    }
    const heir = findHeir(places)
    if (heir?.tabIndex < 0) heir.tabIndex = -1 // a script can focus it, but Tab skips it
    heir?.focus({ preventScroll: true })
  }
  const changes = { subtree: true, childList: true, attributeFilter: ['hidden', 'disabled'] }
  new MutationObserver(passOn).observe(document.body, changes)
}

/** @param {Element} target  A label and its field are one control. */
const findControl = target => target.closest('label') ?? target.closest('a, button, input, summary')

/** Not every browser counts taps in `detail`, so time and distance count too. */
function isRepeated(click, first) {
  const isSoon = click.timeStamp - first.timeStamp < DOUBLE_CLICK_MS
  const isNear = Math.hypot(click.x - first.x, click.y - first.y) < DOUBLE_CLICK_PX
  return click.detail > 1 || (isSoon && isNear)
}

/** Call it once. Without it, a second click hits whatever the first has moved under the pointer. */
export function guardDoubleClicks() {
  let first
  let firstControl
  function check(click) {
    if (!click.detail) return // from the keyboard or a script
    const control = findControl(click.target)
    if (first && control !== firstControl && isRepeated(click, first)) {
      click.preventDefault()
      click.stopImmediatePropagation()
      return
    }
    first = click
    firstControl = control
  }
  addEventListener('click', check, { capture: true })
}
