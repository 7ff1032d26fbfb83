/** The JSON messages of pings, pongs, introductions, joins and queries. */

const isHex =
  (...sizes) =>
  value =>
    typeof value === 'string' && sizes.includes(value.length) && /^[0-9a-f]*$/i.test(value)
const isBoolean = value => typeof value === 'boolean'
const isNumber = value => typeof value === 'number'
const isText = value => typeof value === 'string'
const isPort = value => Number.isInteger(value) && value >= 1 && value <= 65535

/** Whether mapping and firewall are both known. */
export const isNatType = value =>
  Number.isInteger(value) && value > 0 && value < 32 && (value & 5) === 5

/** Whether it is an IPv4 address. */
export const isAddress = value =>
  typeof value === 'string' && /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/.test(value)

// What the reference peer takes for a value, and what we read: see docs/internals/protocol.md.
const ID = { accepts: isHex(64), isRight: isHex(64) }
const HASH = { accepts: isHex(40), isRight: isHex(40) }
const REFLECTION = { accepts: isHex(12), isRight: isHex(12) }
const PING = { accepts: isHex(12, 13), isRight: isHex(12, 13) }
const BOOLEAN = { accepts: isBoolean, isRight: isBoolean }
const NUMBER = { accepts: isNumber, isRight: Number.isFinite }
const NAT = { accepts: value => isNumber(value) && (value & 5) === 5, isRight: isNatType }
const ADDRESS = { accepts: isText, isRight: isAddress }
const PORT = { accepts: isPort, isRight: isPort }
const ANY_PORT = { accepts: isNumber, isRight: isPort }
const KEY = { accepts: isText, isRight: isText }

/** By packet type: the keys in the order in which the reference peer checks them. */
const SCHEMAS = [
  null,
  {
    required: ['requesterPeerId'],
    keys: {
      requesterPeerId: ID,
      cacheSummaryHash: HASH,
      probeExternalPort: PORT,
      reflectionId: REFLECTION,
      pingId: PING,
      natType: NAT,
      uptime: NUMBER,
      cacheSize: NUMBER,
      isConnection: BOOLEAN,
      isReflection: BOOLEAN,
      isProbe: BOOLEAN,
      isDebug: BOOLEAN,
      timestamp: NUMBER
    }
  },
  {
    required: ['requesterPeerId', 'responderPeerId'],
    keys: {
      requesterPeerId: ID,
      responderPeerId: ID,
      cacheSummaryHash: HASH,
      port: ANY_PORT,
      address: ADDRESS,
      uptime: NUMBER,
      cacheSize: NUMBER,
      natType: NAT,
      isReflection: BOOLEAN,
      isConnection: BOOLEAN,
      reflectionId: REFLECTION,
      pingId: PING,
      isDebug: BOOLEAN,
      isProbe: BOOLEAN,
      rejected: BOOLEAN
    }
  },
  {
    required: ['requesterPeerId', 'responderPeerId', 'natType', 'address', 'port'],
    keys: {
      requesterPeerId: ID,
      responderPeerId: ID,
      isRendezvous: BOOLEAN,
      natType: NAT,
      address: ADDRESS,
      port: PORT,
      timestamp: NUMBER
    }
  },
  {
    required: ['requesterPeerId', 'natType', 'address', 'port'],
    keys: {
      rendezvousAddress: ADDRESS,
      rendezvousPort: PORT,
      rendezvousType: NAT,
      rendezvousPeerId: ID,
      rendezvousDeadline: NUMBER,
      rendezvousRequesterPeerId: ID,
      requesterPeerId: ID,
      natType: NAT,
      address: ADDRESS,
      key: KEY,
      port: PORT,
      isConnection: BOOLEAN
    }
  }
]

/**
 * Whether the reference peer takes the message. It stops at the first key that is absent.
 * @param {{required: string[], keys: object}} schema
 * @param {object} value
 */
function isAccepted({ required, keys }, value) {
  if (Object.keys(value).some(name => !Object.hasOwn(keys, name))) return false
  for (const name in keys) {
    if (!Object.hasOwn(value, name)) return !required.includes(name)
    if (!keys[name].accepts(value[name])) return false
  }
  return true
}

/**
 * The message of a ping, pong, intro or join. It has only keys whose values are right.
 * @param {number} type
 * @param {string} text
 * @returns {Record<string, any> | null} null: the packet is invalid
 */
export function readMessage(type, text) {
  let value
  try {
    value = JSON.parse(text)
  } catch {
    return null
  }
  const schema = SCHEMAS[type]
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return null
  if (!isAccepted(schema, value)) return null
  const message = {}
  for (const name in schema.keys) {
    if (Object.hasOwn(value, name) && schema.keys[name].isRight(value[name])) {
      message[name] = /PeerId$|Hash$/.test(name) ? value[name].toLowerCase() : value[name]
    }
  }
  return message
}
