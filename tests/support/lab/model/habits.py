"""What applications add on the advice of the manual, as the `habit` of Model.run()."""

# All direct messages go through the first room, which is the lobby.
WATCH_MEMBERS = """
const members = watchMembers(room)
peer.membersOfFirstRoom ??= members
return {
  send: (event, value) => peer.membersOfFirstRoom.forEach(member => member.emit(event, value)),
  publish: (event, value) => room.emit(event, value)
}"""
