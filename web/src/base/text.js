/** Makes text from others safe for an error message. terminal.py is its twin. */

// Controls except tab, Unicode's line separators, and bidirectional overrides.
const CONTROLS = /(?!\t)[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu

/**
 * Escapes each character that would control a terminal, or add a line to a log.
 * @param {string} text
 */
export function oneLine(text) {
  return text.replace(CONTROLS, char => {
    if (char === '\n') return '\\n'
    return `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`
  })
}
