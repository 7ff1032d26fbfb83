"""The hash of the proofs."""

from tests.support.core import inside

# SipHash-2-4 of the first bytes 00, 01, 02, … under the key 00 … 0f, from its reference program.
PUBLISHED = """
    310e0edd47db6f72 fd67dc93c539f874 5a4fa9d909806c0d 2d7efbd796666785 b7877127e09427cf
    8da699cd64557618 cee3fe586e46c9cb 37d1018bf50002ab 6224939a79f5f593 b0e4a90bdf82009e
"""


def test_proofs_are_siphash_2_4() -> None:
    key = bytes(range(16))
    for length, digest in enumerate(PUBLISHED.split()):
        assert inside.mac(key, bytes(range(length))).to_bytes(8, "little").hex() == digest
