/** Keeps a page and its newest lines above a phone's keyboard. */

const CRAMPED_PX = 480

/** Safari lays the keyboard over the page, where other browsers make the page smaller. */
function fitPage() {
  const { height, scale } = visualViewport
  const isZoomed = Math.abs(scale - 1) > 0.01
  const isCovered = !isZoomed && height < document.documentElement.clientHeight - 1
  document.body.style.height = isCovered ? `${height}px` : ''
  document.body.classList.toggle('cramped', height * scale < CRAMPED_PX)
  if (isCovered) scrollTo(0, 0)
}

/** @param {HTMLElement} scroller  Its lowest visible line stays in view when it gets smaller. */
export function keepAboveKeyboard(scroller) {
  let heightPx = scroller.clientHeight
  const follow = () => {
    scroller.scrollTop += Math.max(0, heightPx - scroller.clientHeight)
    heightPx = scroller.clientHeight
  }
  new ResizeObserver(follow).observe(scroller)
  visualViewport.addEventListener('resize', fitPage)
}
