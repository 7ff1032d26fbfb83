"""What applications add on the advice of the manual, as the `habit` of Model.run()."""

WATCH_MEMBERS = """
const members = watchMembers(room)
return {
  send: (event, value) => members.forEach(member => member.emit(event, value)),
  publish: (event, value) => room.emit(event, value)
}"""

# Without the module of 0.15.0, all direct messages must go through the first room.
WATCH_LOBBY = """
const members = watchMembers(room)
peer.membersOfFirstRoom ??= members
return {
  send: (event, value) => peer.membersOfFirstRoom.forEach(member => member.emit(event, value)),
  publish: (event, value) => room.emit(event, value)
}"""
