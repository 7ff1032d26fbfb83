"""Makes text from peers and files safe to print."""

import re

# C0 and C1 controls except tab and line feed, bidirectional overrides, and undecodable bytes.
CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]")


def printable(text: str) -> str:
    """Replaces each character that a terminal would interpret with its escape sequence."""
    return CONTROLS.sub(lambda found: found[0].encode("unicode_escape").decode(), text)
