/** A photo has a room of its own, so only those who look download it, and its author can erase it. */

import { Encryption } from 'srpnode'
import { fromHex, toHex } from '../group.js'
import { askToErase, button, checkPhoto, element, explainDelay, toImage, watchUser } from './dom.js'
import { me } from './people.js'

const PHOTO_BYTES_MAX = 8_000_000 // one event

async function joinPhoto(net, key, writer, how) {
  const room = await net.subcluster({ key: fromHex(key), writer, presence: false, ...how })
  return room.share() // "Erase" may overlap with "Show"
}

/** Returns the key of the photo's room. */
export async function uploadPhoto(net, file) {
  if (file.size > PHOTO_BYTES_MAX) {
    throw new Error('This photo has more than 8 MB: choose a smaller one.')
  }
  await checkPhoto(file)
  const key = toHex(await Encryption.createSharedKey())
  const share = await joinPhoto(net, key, net.publicKey)
  try {
    await share.room.emit('photo', await file.arrayBuffer())
    await share.room.flush(Infinity)
  } finally {
    share.leave()
  }
  return key
}

/** @param {Element | null} frame  null if it is already replaced */
export function showErased(frame) {
  frame?.replaceWith(element('div', {}, element('i', {}, 'This photo was erased.')))
}

/** The place of a photo in a line, with its buttons. `announce` tells the others of an erasure. */
export function createFrame(net, key, author, announce) {
  async function visit(erases) {
    const hasMovedOn = watchUser()
    const share = await joinPhoto(net, key, author, erases ? { latest: 0 } : {})
    const { room } = share
    let photo
    share.on('photo', bytes => (photo = bytes))
    try {
      if (!room.synced) await room.once('#synced', Infinity)
      if (erases) await room.erase({ timeoutMs: Infinity })
    } finally {
      share.leave()
    }
    if (!photo || erases) return showErased(frame)
    frame.replaceChildren(await toImage(photo), erase)
    if (!hasMovedOn()) frame.scrollIntoView({ block: 'nearest' })
  }

  async function offerErasure() {
    if (!(await askToErase('Erase'))) return
    await explainDelay('Erasing waits for the server: keep this page open.', async () => {
      await visit(true)
      await announce()
    })
  }

  const show = button('Show', () => explainDelay('The photo is loading …', () => visit(false)))
  const erase = toHex(author) === me ? button('Erase', offerErasure) : ''
  const frame = element('div', { className: 'photo' }, show, erase)
  return frame
}
