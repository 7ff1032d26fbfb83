"""Names the remedy for the habits of other libraries. Type checkers still reject those uses."""

import functools
import inspect
from collections.abc import Callable, Coroutine, Generator
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar, cast

Function = Callable[..., Any]
F = TypeVar("F", bound=Function)
C = TypeVar("C", bound=type)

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


class DictHints(dict[str, Any]):
    """For a result that is easily mistaken for an object. Its copies and pickles are plain."""

    __slots__ = ()

    def __getattr__(self, name: str) -> object:
        if name in self:
            raise AttributeError(f"this is a dict: use [{name!r}] instead of .{name}")
        return object.__getattribute__(self, name)

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)


def explain_timeouts(cls: C) -> C:
    """Makes each public method with `timeout_s` name that argument when it gets `timeout`."""
    for name, method in tuple(vars(cls).items()):
        is_public = inspect.isfunction(method) and not name.startswith("_")
        if is_public and "timeout_s" in method.__annotations__:
            setattr(cls, name, _explain_timeout(method))
    return cls


def _explain_timeout(method: Function) -> Function:
    text = f"{method.__name__}() has no `timeout`: pass `timeout_s`, in seconds"

    def call(*arguments: object, **options: object) -> Any:
        if "timeout" in options:
            raise TypeError(text)
        return method(*arguments, **options)

    async def call_async(*arguments: object, **options: object) -> Any:
        if "timeout" in options:
            raise TypeError(text)
        return await method(*arguments, **options)

    return functools.wraps(method)(call_async if inspect.iscoroutinefunction(method) else call)


def no_decorator(method: F) -> F:
    """For a method that takes a name and a function."""

    def call(*arguments: object, **options: object) -> Any:
        if not arguments[2:] and options.keys().isdisjoint(("callback", "handler")):
            usage = f"room.{method.__name__}(name, function)"
            raise TypeError(f"{method.__name__}() is no decorator: call {usage}")
        return method(*arguments, **options)

    return cast(F, functools.wraps(method)(call))


def allows_await(method: F) -> F:
    """For a method without a result, where a needless `await` is harmless, as in JavaScript."""

    def call(*arguments: object, **options: object) -> Any:
        method(*arguments, **options)
        return _Done()

    return cast(F, functools.wraps(method)(call))


def needs_await(function: F) -> F:
    """For a coroutine function whose result is an async context manager."""
    return cast(F, _Opener(function))


class _Opener:
    """Unlike with functools.wraps(), help() and mocks still recognize a coroutine function."""

    def __init__(self, function: Function) -> None:
        self._function = function
        functools.update_wrapper(self, function)

    def __call__(self, *arguments: object, **options: object) -> Any:
        return _Opening(self._function(*arguments, **options))

    def __get__(self, instance: object, owner: type | None = None) -> Function:
        return self if instance is None else MethodType(self, instance)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._function, name)

    def __reduce__(self) -> str:
        return self._function.__qualname__

    if not TYPE_CHECKING:
        __class__ = FunctionType


class _Done:
    def __await__(self) -> Generator[None, None, None]:
        yield from ()


class _Opening(Coroutine[Any, Any, Any]):
    """A coroutine that refuses `with` and `async with` in its own words."""

    def __init__(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        self._coroutine = coroutine

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)

    def __await__(self) -> Generator[Any, None, Any]:
        return self._coroutine.__await__()

    def send(self, value: object) -> Any:
        return self._coroutine.send(value)

    def throw(self, *raised: Any) -> Any:
        return self._coroutine.throw(*raised)

    def close(self) -> None:
        self._coroutine.close()

    def _refuse(self, *_: object) -> NoReturn:
        self.close()
        usage = f"`async with await {self.__name__}(...)`, or srpnode.sync without asyncio"
        raise TypeError(f"{self.__name__}() must be awaited: use {usage}")

    __enter__ = __exit__ = __aenter__ = __aexit__ = _refuse
