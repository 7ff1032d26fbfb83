"""Counts the IP traffic of a host."""

import json

DAY_S = 86_400
ETHERNET_BYTES = 14


def count_bytes(site):
    [link] = json.loads(site.edge.run("ip", "-json", "-stats", "link", "show", "wan"))
    return sum(way["bytes"] - ETHERNET_BYTES * way["packets"] for way in link["stats64"].values())
