"""What applications add on the advice of the manual, as the `habit` of Model.run()."""

WATCH_MEMBERS = """
const members = watchMembers(room)
return {
  send: (event, value) => members.forEach(member => member.emit(event, value)),
  publish: (event, value) => room.emit(event, value)
}"""
