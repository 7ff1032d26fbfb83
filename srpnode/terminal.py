"""Makes text from peers and files safe to print, and amounts easy to read."""

import re

# C0 and C1 controls except tab and line feed, Unicode's line separators, bidirectional overrides,
# and undecodable bytes.
CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def printable(text: str) -> str:
    """Replaces each character that a terminal would interpret with its escape sequence."""
    return CONTROLS.sub(lambda found: found[0].encode("unicode_escape").decode(), text)


def one_line(text: str) -> str:
    """Like printable(), but the text cannot add a line either."""
    return printable(text).replace("\n", "\\n")


def amount(number: float, unit: str = "") -> str:
    """12 345 as 12.3 k."""
    letters = iter(" kMGTPE")
    letter = next(letters)
    while number >= 10_000 or (number >= 1000 and letter != " "):
        number, letter = number / 1000, next(letters)
    digits = 0 if letter == " " else 1
    return f"{number:.{digits}f} {letter.strip()}{unit}".rstrip()
