-- A Wireshark dissector for version 6 of the Stream Relay Protocol (docs/internals/protocol.md).
--
--     tshark -n -X lua_script:srp.lua -r capture.pcap -Y 'srp.type == "join"' -O streamrelay
--
-- Wireshark takes the same -X option. Run either as an ordinary user: under root, version 4.4
-- ignores Lua scripts without a message. The fields are named srp.*, but the protocol itself is
-- "streamrelay", because Wireshark already uses "srp" for a part of H.324.
-- The dissector checks the framing of a packet. It neither validates nor decrypts the message.

local MAGIC = 0x03050b11
local MAGIC_BYTES = 4
local VERSION = 6
local SELF_TEST_BYTES = 48
local LENGTH_BYTES = 2
local HEAD_INDEX = 0 -- the first fragment of an event, which describes the others in JSON
local TYPES = { "ping", "pong", "intro", "join", "publish", "stream", "sync", "query" }
local JSON_TYPES = { ping = true, pong = true, intro = true, join = true, query = true }
-- The kinds of sync packets between linked servers, by the byte in usr1 or the top bit of hops.
local CACHE_LABELS = { [6] = "cache request", [7] = "cache listing" }
local COPY_BIT = 2 ^ 31
local EVENT_TYPES = { publish = true, stream = true }

local HEADER = {
  { name = "type", bytes = 1, field = ProtoField.uint8("srp.type", "Type", base.DEC, TYPES) },
  { name = "version", bytes = 2, field = ProtoField.uint16("srp.version", "Version") },
  { name = "clock", bytes = 4, field = ProtoField.uint32("srp.clock", "Clock") },
  { name = "hops", bytes = 4, field = ProtoField.uint32("srp.hops", "Hops") },
  { name = "index", bytes = 4, field = ProtoField.int32("srp.index", "Fragment index") },
  { name = "ttl", bytes = 4, field = ProtoField.uint32("srp.ttl", "Time to live (ms)") },
}

local function define_field(name, label, max_bytes)
  return { name = name, max_bytes = max_bytes, field = ProtoField.bytes("srp." .. name, label) }
end

local FIELDS = {
  define_field("cluster_id", "Cluster ID", 32),
  define_field("subcluster_id", "Subcluster (room) ID", 32),
  define_field("previous_id", "Previous ID", 32),
  define_field("packet_id", "Packet ID", 32),
  define_field("next_id", "Next ID", 32),
  define_field("usr1", "usr1", 32),
  define_field("usr2", "usr2", 32),
  define_field("usr3", "usr3", 32),
  define_field("usr4", "usr4", 32),
  define_field("message", "Message", 1024),
  define_field("sig", "Signature", 64),
}

local function define_problem(name, text, group)
  return ProtoExpert.new("srp." .. name, text, group, expert.severity.WARN)
end

local TRUNCATED = define_problem("truncated", "Truncated", expert.group.MALFORMED)
local TOO_LONG = define_problem("too_long", "Field too long", expert.group.MALFORMED)
local UNKNOWN_TYPE = define_problem("unknown_type", "Unknown type", expert.group.PROTOCOL)
local OTHER_VERSION = define_problem("other_version", "Other wire version", expert.group.PROTOCOL)

local json_field = ProtoField.string("srp.json", "Message as text")
local padding_field = ProtoField.bytes("srp.padding", "Padding")
local json_dissector = Dissector.get("json")

local srp = Proto("streamrelay", "Stream Relay Protocol")
local all_fields = { json_field, padding_field }
for _, part in ipairs(HEADER) do table.insert(all_fields, part.field) end
for _, part in ipairs(FIELDS) do table.insert(all_fields, part.field) end
srp.fields = all_fields
srp.experts = { TRUNCATED, TOO_LONG, UNKNOWN_TYPE, OTHER_VERSION }

local function report(packet, problem, text)
  packet.tree:add_proto_expert_info(problem, text)
  packet.problem = text
end

-- Returns the next bytes of the packet. If it ends before them, reports that and returns nil.
local function take(packet, bytes, name)
  local tvb, offset = packet.tvb, packet.offset
  if offset + bytes > tvb:len() then
    local culprit = offset + bytes > tvb:reported_len() and "datagram" or "capture"
    report(packet, TRUNCATED, ("Truncated: the %s ends in %s"):format(culprit, name))
    return nil
  end
  packet.offset = offset + bytes
  return tvb(offset, bytes)
end

-- Socket 0.4 has a version of one byte, where later ones have the upper half of theirs.
local function shorten_old_version(range)
  local first = range(0, 1)
  local is_old = first:uint() > 0 and first:uint() < VERSION
  return is_old and first or range
end

-- Returns whether the fields can be read.
local function add_header(packet)
  for _, part in ipairs(HEADER) do
    local range = take(packet, part.bytes, part.name)
    if not range then return false end
    if part.name == "version" then range = shorten_old_version(range) end
    packet.tree:add(part.field, range)
    packet[part.name] = range:uint()
    -- Another version may have another layout from here on.
    if part.name == "version" and packet.version ~= VERSION then
      report(packet, OTHER_VERSION, ("Wire version %d, not %d"):format(packet.version, VERSION))
      return false
    end
  end
  if not TYPES[packet.type] then
    report(packet, UNKNOWN_TYPE, ("Unknown type %d"):format(packet.type))
    return false
  end
  return true
end

-- Leaves out an unset field, so that a filter such as srp.cluster_id finds packets that have one.
-- Returns whether the next field can be read.
local function add_field(packet, part)
  local prefix = take(packet, LENGTH_BYTES, part.name)
  if not prefix then return false end
  local bytes = prefix:uint()
  if bytes > part.max_bytes then
    report(packet, TOO_LONG, ("%s has %d bytes, over %d"):format(part.name, bytes, part.max_bytes))
    return false
  end
  if bytes == 0 then return true end

  local range = take(packet, bytes, part.name)
  if not range then return false end
  local is_unset = bytes == 1 and range:uint() == 0
  if not is_unset then
    packet.tree:add(part.field, range)
    packet[part.name] = range
  end
  return true
end

local function add_fields(packet)
  for _, part in ipairs(FIELDS) do
    if not add_field(packet, part) then return end
  end
  if packet.offset < packet.tvb:len() then
    packet.tree:add(padding_field, packet.tvb(packet.offset))
  end
end

local function has_json(packet)
  local kind = TYPES[packet.type]
  return packet.message and (JSON_TYPES[kind] or EVENT_TYPES[kind] and packet.index == HEAD_INDEX)
end

local function add_json(packet, pinfo)
  packet.tree:add_packet_field(json_field, packet.message, ENC_UTF_8)
  json_dissector:call(packet.message:tvb(), pinfo, packet.tree)
end

local function name_kind(packet)
  if TYPES[packet.type] ~= "sync" or not packet.hops then return nil end
  if packet.hops >= COPY_BIT then return "cache copy" end
  return packet.usr1 and packet.usr1:len() == 1 and CACHE_LABELS[packet.usr1:uint()] or nil
end

local function summarize(packet)
  local words = { TYPES[packet.type] or "packet", name_kind(packet) }
  -- `srpnode peers` also prints the first 16 digits of an ID.
  local function add_id(label, range)
    if range then table.insert(words, label .. range:bytes():tohex(true):sub(1, 16)) end
  end
  add_id("cluster=", packet.cluster_id)
  add_id("room=", packet.subcluster_id)
  if packet.problem then table.insert(words, "[" .. packet.problem .. "]") end
  return table.concat(words, " ")
end

-- A node checks its socket by sending the magic and zeros from its port to the same port.
local function is_self_test(tvb, pinfo)
  return pinfo.src_port == pinfo.dst_port and tvb:len() == SELF_TEST_BYTES
    and tvb:raw(MAGIC_BYTES) == ("\0"):rep(SELF_TEST_BYTES - MAGIC_BYTES)
end

local function dissect(tvb, pinfo, root)
  if tvb:len() < MAGIC_BYTES or tvb(0, MAGIC_BYTES):uint() ~= MAGIC then return false end

  local packet = { tvb = tvb, offset = MAGIC_BYTES, tree = root:add(srp, tvb()) }
  local is_packet = not is_self_test(tvb, pinfo)
  if is_packet and add_header(packet) then add_fields(packet) end
  if has_json(packet) then add_json(packet, pinfo) end
  pinfo.cols.protocol = "SRP"
  pinfo.cols.info = is_packet and summarize(packet) or "self-test of a node"
  return true
end

srp:register_heuristic("udp", dissect)
-- Otherwise Wireshark looks for the magic only on ports that no other protocol has registered.
-- This preference applies to all UDP traffic; -o udp.try_heuristic_first:FALSE overrides it.
set_preference("udp.try_heuristic_first", true)
