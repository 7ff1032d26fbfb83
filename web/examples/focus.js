/** Keeps a keyboard user's place when the control that has the focus disappears. */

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
