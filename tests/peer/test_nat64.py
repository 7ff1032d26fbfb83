"""IPv4 literals get the prefix that DNS64 uses. The expected values are those of RFC 6052, 2.4."""

import pytest

from srpnode.peer.transport import nat64


@pytest.mark.parametrize(
    ("discovered", "expected"),
    [
        ("64:ff9b::c000:aa", "64:ff9b::c000:221"),
        ("2001:db8:c000:ab::", "2001:db8:c000:221::"),
        ("2001:db8:1c0:0:aa::", "2001:db8:1c0:2:21::"),
        ("2001:db8:122:c000:0:aa00::", "2001:db8:122:c000:2:2100::"),
        ("2001:db8:122:3c0:0:aa::", "2001:db8:122:3c0:0:221::"),
        ("2001:db8:122:344:c0:0:aa00:0", "2001:db8:122:344:c0:2:2100:0"),
    ],
)
def test_every_prefix_length_is_recognized(discovered, expected):
    assert nat64.synthesize("192.0.2.33", ["192.0.0.170", discovered]) == [expected]


def test_without_dns64_there_is_no_translated_address():
    assert nat64.synthesize("192.0.2.33", ["192.0.0.170", "2001:db8::1"]) == []
