"""What applications add on the advice of the manual, as the `habit` of Model.run()."""

WATCH_MEMBERS = """
const members = watchMembers(room)
return {
  send: (event, value) => members.forEach(member => member.emit(event, value)),
  publish: (event, value) => room.emit(event, value)
}"""

# The current module needs no habit. Other programs keep `room.peers` empty, as a released
# watchMembers() does.
AS_ADVISED = """
if (module === true) return {}
const members = module ? watchMembers(room) : new Map()
if (!module) room.on('#join', member => (members.set(member.peerId, member), room.peers.clear()))
return {
  send: (event, value) => members.forEach(member => member.emit(event, value)),
  publish: (event, value) => room.emit(event, value)
}"""
