"""Access lists of the size that operators have."""

import json
import time
from ipaddress import ip_address, ip_network

from srpnode.config.schema import Access

UNROUTABLE = [
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "224.0.0.0/3",
    "::/8",
    "fc00::/7",
]


def long_list(count, series=0):
    """Addresses that no test uses. None can be merged, and each has the longest possible text."""
    start = f"3fff:ffff:ffff:ffff:ffff:{0x1000 + series:x}"
    return [f"{start}:{0x1000 + number:x}:ffff/128" for number in range(count)]


def save_blocks(state_dir, blocked):
    """Leaves blocks for an hour, as an earlier run of the node would."""
    data = dict.fromkeys(blocked, time.time() + 3600)
    state_dir.mkdir(mode=0o700, exist_ok=True)
    document = {"version": 1, "kind": "blocks", "data": data}
    (state_dir / "blocks.json").write_text(json.dumps(document))


def write_lists(config_file, **lists):
    """Writes a drop-in for each key of [access]."""
    folder = config_file.with_name(f"{config_file.name}.d")
    folder.mkdir(exist_ok=True)
    for key, prefixes in lists.items():
        (folder / f"{key}.toml").write_text(f"access.{key} = {json.dumps(prefixes)}\n")


def random_access(dice, allowed, denied):
    """Prefixes near a few places, so that they nest and touch, also at the ends of a family."""
    places = ["0.0.0.0", "198.51.100.128", "255.255.255.255", "::", "2001:db8:0:1::"]
    places += ["::fffe:ffff:ffff", "::1:0:0:0", ":".join(["ffff"] * 8)]

    def draw():
        place = ip_address(dice.choice(places))
        host_bits = dice.randrange(dice.choice([4, 8, 8, 8, place.max_prefixlen + 1]))
        near = type(place)(int(place) ^ dice.getrandbits(8))
        return str(ip_network((near, place.max_prefixlen - host_bits), strict=False))

    return Access(
        allow_prefixes=[draw() for _ in range(allowed)],
        deny_prefixes=[draw() for _ in range(denied)],
    )


def list_edges(access):
    """The first and last address of each prefix and their neighbours, if a client can have them."""
    found = set()
    for prefix in ["0.0.0.0/0", "::/0", *access.allow_prefixes, *access.deny_prefixes]:
        network = ip_network(prefix)
        first, last = int(network[0]), int(network[-1])
        for number in (first - 1, first, last, last + 1):
            address = type(network[0])(number % 2**network.max_prefixlen)
            if not (address.is_multicast if address.version == 4 else address.ipv4_mapped):
                found.add(str(address))
    return sorted(found)


def is_allowed(access, address):
    """The verdict by the module ipaddress."""

    def is_in(prefixes):
        return any(ip_address(address) in ip_network(prefix) for prefix in prefixes)

    is_listed = not access.allow_prefixes or is_in(access.allow_prefixes)
    return is_listed and not is_in(access.deny_prefixes)
