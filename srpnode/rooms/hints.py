"""Names the remedy for the habits of other libraries. Type checkers still reject those uses."""

from typing import TYPE_CHECKING, NoReturn

LIST = "on_members(callback) gives the list, first after a short discovery"
REMEDIES = {
    "members": LIST,
    "get_members": LIST,
    "presence": "set_presence(data) replaces your whole value, so keep it in a variable",
    "emit": "use send() for an event, or broadcast() for the present members",
}


class RoomHints:
    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> object:
            if name in REMEDIES:
                raise AttributeError(f"a room has no {name!r}: {REMEDIES[name]}")
            return object.__getattribute__(self, name)


class DataHints:
    """For a callback's argument, which is easily mistaken for its data."""

    __slots__ = ()

    if not TYPE_CHECKING:

        def __getitem__(self, key: object) -> NoReturn:
            kind = type(self).__name__.lower()
            remedy = f"{kind}.{key}" if key in self.__slots__ else f"{kind}.data[{key!r}]"
            raise TypeError(f"this is the whole {kind}, not a dict: use {remedy}")

        __iter__ = None  # __getitem__ would make it look iterable
