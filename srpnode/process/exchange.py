"""Writes and reads the files that node, gateway and HTTP service exchange.

Each process runs as its own user, and publishes JSON files that everybody can read. The gateway and
the HTTP service face the internet, so a reader trusts neither the kind of a file nor its content.
It names the shape that it expects, as a TypedDict, and gets exactly that shape or nothing.
"""

import functools
import itertools
import json
import os
import re
import stat
import time
import types
import typing
from collections.abc import Callable
from typing import Annotated, Any, TypeVar

from srpnode.process import journal, state_dir
from srpnode.process.journal import Journal
from srpnode.terminal import printable

OLDEST_S = 5.0  # gateway and HTTP service write their status twice a second
FILE_MAX = 2_000_000  # bytes; the access file takes about half of that when all its lists are full
NUMBER_MAX = 2**53
TIME_MAX_S = 2**37  # before the year 10 000, where dates end
TEXT_MAX = 2_000  # characters; the rest is cut off

Figures = dict[str, Any]
Record = TypeVar("Record")
Converter = Callable[[Any], Any]  # raises ValueError


def one_line(text: str) -> str:
    """Makes a text safe for a terminal and for the journal."""
    return printable("; ".join(text[:TEXT_MAX].splitlines()))


def matching(pattern: str) -> Converter:
    """For Annotated: refuses every other string."""

    def check(text: str) -> str:
        if not re.fullmatch(pattern, text):
            raise ValueError(f"a string is not like {pattern}")
        return text

    return check


def first(count: int) -> Converter:
    """For Annotated: keeps only so many items of a list or a dict."""

    def shorten(items: list[Any] | Figures) -> list[Any] | Figures:
        if isinstance(items, dict):
            return dict(itertools.islice(items.items(), count))
        return items[:count]

    return shorten


def up_to(highest: int) -> Converter:
    """For Annotated: refuses a negative or a higher number."""

    def check(number: float) -> float:
        if not 0 <= number <= highest:
            raise ValueError("a number is out of range")
        return number

    return check


Count = Annotated[int, up_to(NUMBER_MAX)]
Time = Annotated[float, up_to(TIME_MAX_S)]  # Unix time
Text = Annotated[str, one_line]
Name = Annotated[str, matching("[A-Za-z0-9_-]{1,64}")]  # safe as the label of a metric
Counters = Annotated[dict[Name, int], first(256)]


def publish(path: str, content: Figures) -> None:
    """Atomically replaces a file for the other processes. Raises OSError."""
    with open(path + ".new", "w") as file:
        os.fchmod(file.fileno(), 0o644)
        file.write(json.dumps(content))  # json.dump() does not use the encoder in C
    os.replace(path + ".new", path)


def report(path: str, content: Figures, log: Journal) -> bool:
    """Publishes a file, or logs why it cannot. Returns whether it succeeded."""
    try:
        os.makedirs(os.path.dirname(path) or ".", mode=0o755, exist_ok=True)
        publish(path, content)
    except OSError as error:
        problem = f"{path}: cannot be written ({error.strerror}); make its directory writable"
        log.write(journal.TROUBLE, problem, source=path)
        return False
    return True


def is_current(time_s: float) -> bool:
    """Whether a status file with this time is that of a running process."""
    return abs(time.time() - time_s) <= OLDEST_S


def read(path: str, shape: type[Record]) -> Record | None:
    """Like load(), but a file that cannot be used counts as absent."""
    try:
        return load(path, shape)
    except (OSError, ValueError):
        return None


def load(path: str, shape: type[Record]) -> Record:
    """Reads a JSON file. Keys that the shape lacks are left out. Raises OSError or ValueError."""
    return decode(read_bytes(path)[0], shape)


def load_cached(path: str, shape: type[Record]) -> Record:
    """Like load(), but parses a file only when it has changed. Do not modify the result."""
    found = os.lstat(path)
    version = found.st_ino, found.st_size, found.st_ctime_ns
    record: Record = _load_version(path, typing.cast(Any, shape), version)
    return record


@functools.lru_cache(maxsize=2)  # the access file is read in two shapes
def _load_version(path: str, shape: Any, _version: object) -> Any:
    return load(path, shape)


def decode(data: bytes, shape: type[Record]) -> Record:
    """Like load(), for the content. Raises ValueError."""
    try:
        content = json.loads(data)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    return conform(content, shape)


def conform(content: Any, shape: type[Record]) -> Record:
    """Like load(), for parsed JSON. Raises ValueError."""
    record: Record = _converter(typing.cast(Any, shape))(content)
    return record


def read_bytes(path: str) -> tuple[bytes, float]:
    """Content and modification time of a regular file. Never blocks. Raises OSError."""
    descriptor = os.open(path, state_dir.READ)
    try:
        found = os.fstat(descriptor)
        if not stat.S_ISREG(found.st_mode) or found.st_size > FILE_MAX:
            raise OSError(f"not a regular file of at most {FILE_MAX} bytes")
        return os.read(descriptor, found.st_size), found.st_mtime
    finally:
        os.close(descriptor)


@functools.cache
def _converter(shape: Any) -> Converter:
    """A function that turns parsed JSON into a value of this type."""
    if typing.is_typeddict(shape):
        return _record_converter(shape)
    origin = typing.get_origin(shape)
    if origin is None:
        return functools.partial(_convert_scalar, shape)
    inner, *others = typing.get_args(shape)
    convert = _converter(inner)
    if origin is typing.NotRequired:
        return convert
    if origin is Annotated:
        return lambda value: others[0](convert(value))
    if origin in (types.UnionType, typing.Union) and others == [types.NoneType]:
        return lambda value: None if value is None else convert(value)
    if origin is list:
        return lambda value: [convert(item) for item in _expect(list, value)]
    rest = [_converter(each) for each in others]
    if origin is dict:
        return lambda value: {convert(k): rest[0](v) for k, v in _expect(dict, value).items()}
    assert origin is tuple, shape
    return lambda value: tuple(
        each(item) for each, item in zip([convert, *rest], _expect(list, value), strict=True)
    )


def _record_converter(shape: Any) -> Converter:
    hints = typing.get_type_hints(shape, include_extras=True)
    converters = {key: _converter(hint) for key, hint in hints.items()}

    def convert(value: Any) -> Figures:
        if missing := shape.__required_keys__ - _expect(dict, value).keys():
            raise ValueError(f"{min(missing)} is missing")
        return {key: each(value[key]) for key, each in converters.items() if key in value}

    return convert


def _convert_scalar(kind: type, value: Any) -> Any:
    """`object` stands for any scalar, a list of strings, or the empty `clusters` of an entry."""
    if kind is object:
        if value == {}:
            return {}
        if isinstance(value, list):
            return [_expect(str, item) for item in value]
        return value if isinstance(value, str | int) else _convert_scalar(float, value)
    if kind not in (int, float):
        return _expect(kind, value)
    if isinstance(value, int | float) and abs(value) <= NUMBER_MAX:  # false for NaN
        return kind(value)
    raise ValueError("a number is missing or out of range")


def _expect(kind: type, value: Any) -> Any:
    if not isinstance(value, kind):
        raise ValueError(f"{type(value).__name__} in place of {kind.__name__}")
    return value
