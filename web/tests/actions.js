/**
 * What a test does in a page, as a visitor would.
 * @param {() => Document} findPage
 */
export function makeActions(findPage) {
  const find = selector => findPage().querySelector(selector)
  return {
    text: () => findPage()?.body?.innerText ?? '',
    has: ({ selector }) => find(selector) !== null,
    change({ selector, text }) {
      find(selector).value = text
      find(selector).dispatchEvent(new Event('change'))
    },
    value: ({ selector }) => find(selector).value,
    insert({ selector, text, at }) {
      find(selector).setRangeText(text, at, at, 'end')
      find(selector).dispatchEvent(new Event('input'))
    },
    click({ selector }) {
      find(selector).click()
    },
    /** Clicks a button in a line of a list. Returns whether it is there. */
    press({ line, button }) {
      const lines = [...findPage().querySelectorAll('li')].filter(li => li.innerText.includes(line))
      const buttons = lines.flatMap(li => [...li.querySelectorAll('button:enabled')])
      const found = buttons.find(({ innerText }) => innerText === button)
      found?.click()
      return found !== undefined
    },
    type({ selector, text }) {
      find(selector).value = text
      find(selector).form.requestSubmit()
    },
    /** Chooses a file, as with the browser's dialogue. */
    choose({ selector, file, size }) {
      const files = new DataTransfer()
      files.items.add(new File([new Uint8Array(size).fill(7)], file))
      find(selector).files = files.files
      find(selector).dispatchEvent(new Event('change'))
    }
  }
}
