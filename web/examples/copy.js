/** A button that copies a text, and says so. */

const COPIED_MS = 2000

/**
 * @param {HTMLElement} button
 * @param {() => string} getText
 */
export function offerCopy(button, getText) {
  let label
  button.ariaLive = 'polite'
  button.onclick = async () => {
    label ??= button.textContent
    try {
      await navigator.clipboard.writeText(getText())
    } catch {
      if (!copyWithoutClipboard(getText())) return prompt('Copy this:', getText())
    }
    button.textContent = 'Copied'
    setTimeout(() => (button.textContent = label), COPIED_MS)
  }
}

/** @param {string} text  Only pages with HTTPS have navigator.clipboard. */
function copyWithoutClipboard(text) {
  const supply = event => {
    event.clipboardData.setData('text/plain', text)
    event.preventDefault()
  }
  document.addEventListener('copy', supply)
  const isCopied = document.execCommand('copy')
  document.removeEventListener('copy', supply)
  return isCopied
}
