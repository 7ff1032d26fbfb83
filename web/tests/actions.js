/**
 * What a test does in a page, as a visitor would.
 * @param {() => Document} findPage
 */
export function makeActions(findPage) {
  const find = selector => findPage().querySelector(selector)
  let picked
  return {
    text: () => findPage()?.body?.innerText ?? '',
    has: ({ selector }) => find(selector) !== null,
    property: ({ selector, name }) => find(selector)?.[name] ?? find(selector)?.dataset[name] ?? '',
    change({ selector, text, event = 'change' }) {
      find(selector).value = text
      find(selector).dispatchEvent(new Event(event))
    },
    /** Pastes at the start (Home) or the end (End) of a CodeMirror editor, as if it had the focus. */
    paste({ text, key }) {
      const content = find('.cm-content')
      const clipboardData = { getData: () => text }
      findPage().hasFocus = () => true
      content.focus()
      content.dispatchEvent(new KeyboardEvent('keydown', { key, ctrlKey: true }))
      content.dispatchEvent(Object.assign(new Event('paste'), { clipboardData }))
    },
    /** The text of a CodeMirror editor, and the names at its cursors. */
    edited() {
      const content = find('.cm-content').cloneNode(true)
      const names = [...content.querySelectorAll('.cm-ySelectionInfo')].map(
        each => each.textContent
      )
      for (const cursor of content.querySelectorAll('.cm-ySelectionCaret')) cursor.remove()
      return { text: content.textContent, names }
    },
    /** The rows of the shopping list. */
    items() {
      const describe = row =>
        row.querySelector('span').textContent +
        (row.querySelector('input').checked ? ' (bought)' : '') +
        (row.querySelector('small').hidden ? '' : ' (not sent)')
      return { items: [...(findPage()?.querySelectorAll('#items li') ?? [])].map(describe) }
    },
    /** Whether the last character of this text is drawn to the left of its first one. */
    runsLeftward({ selector, text }) {
      const walker = findPage().createTreeWalker(find(selector), NodeFilter.SHOW_TEXT)
      while (walker.nextNode()) {
        const start = walker.currentNode.data.indexOf(text)
        if (start < 0) continue
        const [first, last] = [start, start + text.length - 1].map(at => {
          const range = findPage().createRange()
          range.setStart(walker.currentNode, at)
          range.setEnd(walker.currentNode, at + 1)
          return range.getBoundingClientRect().x
        })
        return last < first
      }
      return false
    },
    /** Types without pressing Enter. */
    fill({ selector, text }) {
      find(selector).value += text
      find(selector).dispatchEvent(new Event('input', { bubbles: true }))
    },
    /** A script cannot put a folder into a DataTransfer, so this imitates its item. */
    dropFolder({ selector, folder }) {
      const getAsFile = () => new File([], folder)
      const items = [{ kind: 'file', getAsFile, webkitGetAsEntry: () => ({ isDirectory: true }) }]
      const drop = new Event('drop', { bubbles: true })
      const dataTransfer = { items, types: ['Files'] }
      find(selector).dispatchEvent(Object.assign(drop, { dataTransfer }))
    },
    /** Drags a file here. Returns whether the page has kept the browser from opening it. */
    dropFile({ selector, file }) {
      const dataTransfer = new DataTransfer()
      dataTransfer.items.add(new File([file], file))
      const how = { dataTransfer, bubbles: true, cancelable: true }
      const isTaken = type => !find(selector).dispatchEvent(new DragEvent(type, how))
      return isTaken('dragover') && isTaken('drop')
    },
    /** Whether the browser would ask before a reload. */
    asksToStay: () =>
      !findPage().defaultView.dispatchEvent(new Event('beforeunload', { cancelable: true })),
    /** The most elements that were there at once, until the page shows this text. */
    async countMost({ selector, until }) {
      let most = 0
      for (;;) {
        most = Math.max(most, findPage()?.querySelectorAll(selector).length ?? 0)
        if (findPage()?.body?.innerText.includes(until)) return { most }
        await new Promise(resolve => setTimeout(resolve, 10))
      }
    },
    store: ({ item, value }) => localStorage.setItem(item, value),
    scrollToTop({ selector }) {
      find(selector).scrollTop = 0
    },
    click({ selector }) {
      find(selector).click()
    },
    /** Clicks one spot twice, as a mouse does. The second click hits whatever is there by then. */
    async doubleClick({ selector }) {
      const { x, y, width, height } = find(selector).getBoundingClientRect()
      const spot = { clientX: x + width / 2, clientY: y + height / 2 }
      const hit = detail => {
        const target = findPage().elementFromPoint(spot.clientX, spot.clientY)
        const click = new MouseEvent('click', { ...spot, detail, bubbles: true, cancelable: true })
        target.dispatchEvent(click)
      }
      hit(1)
      await new Promise(resolve => setTimeout(resolve, 150))
      hit(2)
    },
    /** Clicks as a keyboard does, with the focus on the control. */
    activate({ selector, times = 1 }) {
      const control = find(selector)
      control.focus()
      for (let i = 0; i < times; i++) control.click()
    },
    /** The text of the visible element that has the focus, or null if it has dropped to the page. */
    focused() {
      const { activeElement, body } = findPage()
      const isKept = activeElement !== body && activeElement.checkVisibility()
      return { text: isKept ? activeElement.innerText : null }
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
    /** A headless browser shows no dialogue for saving, so this supplies a real file handle. */
    async answerPicker() {
      const folder = await navigator.storage.getDirectory()
      picked = await folder.getFileHandle('picked', { create: true })
      findPage().defaultView.showSaveFilePicker = async () => picked
    },
    readPicked: async () => (await picked.getFile()).text(),
    /** Writes a real file. With a selector, also chooses it there. */
    async writeFile({ file, text, selector }) {
      const folder = await navigator.storage.getDirectory()
      const handle = await folder.getFileHandle(file, { create: true })
      await new Blob([text]).stream().pipeTo(await handle.createWritable())
      if (!selector) return
      const files = new DataTransfer()
      files.items.add(await handle.getFile())
      find(selector).files = files.files
      find(selector).dispatchEvent(new Event('change'))
    },
    /** Chooses a file, as with the browser's dialogue. */
    choose({ selector, file, size, base64 }) {
      const files = new DataTransfer()
      const bytes = base64 && Uint8Array.from(atob(base64), letter => letter.charCodeAt(0))
      files.items.add(new File([bytes ?? new Uint8Array(size).fill(7)], file))
      find(selector).files = files.files
      find(selector).dispatchEvent(new Event('change'))
    }
  }
}
