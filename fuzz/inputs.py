"""What the Python fuzz targets share: the form of their inputs, and a mutation for text."""

import asyncio
import random
import re
from collections.abc import Callable

SEPARATOR = b"\xff\xfe"  # between the messages of one input
LOOP = asyncio.new_event_loop()
VALUE = re.compile(rb'"[^"\n]*"|-?[0-9][0-9.e]*|true|false|\[\]')
# Values of JSON or TOML that a change of single bytes rarely produces.
ODD_VALUES = (
    *b"0 -1 0.5 65536 4294967296 9223372036854775808 1e308 1e999 NaN nan inf null true".split(),
    *rb'[] [[]] [1] ["a"] {} [{}] {a=1} 1979-05-27 "" " " "0" "1e99y" "\u0000" "\ud800"'.split(),
    *'"é²" "[::1]:1" "a:1" "0.0.0.0/0" "auto" "999999999999999-0000000000000000"'.encode().split(),
    b"9" * 400,
    b'"%s"' % (b"a" * 300),
)

Check = Callable[[bytes], None]
Target = tuple[Check, list[bytes]]  # with valid inputs


def one_of(*targets: Target) -> Target:
    """Combines targets: the first byte of an input selects the one that gets the rest."""

    def check(data: bytes) -> None:
        if data:
            targets[data[0] % len(targets)][0](data[1:])

    return check, [bytes([at]) + seed for at, (_, seeds) in enumerate(targets) for seed in seeds]


def replace_value(data: bytes, chance: random.Random) -> bytes:
    """The input with another value in place of one of its strings, numbers or booleans."""
    if not (values := list(VALUE.finditer(data))):
        return data
    old = chance.choice(values)
    new = chance.choice(ODD_VALUES) if chance.random() < 0.8 else chance.choice(values)[0]
    return data[: old.start()] + new + data[old.end() :]
