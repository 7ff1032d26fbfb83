"""The payload that the whole server has received and sent, for `status` and `top`.

A datagram can pass the HTTP service, the gateway and the node, and counts only in the innermost. So
the gateway leaves out what it exchanges with the node, and the service its tunnels to the gateway.
No process corrects another's counters, because each restarts and reports at its own times.
"""

from collections import Counter
from typing import NamedTuple

from srpnode.daemon.status import Status

PROCESSES = ("node", "web", "http")


class Traffic(NamedTuple):
    """That of one process, since its start."""

    uptime_s: float = 0
    in_bytes: int = 0
    out_bytes: int = 0


def by_process(status: Status) -> dict[str, Traffic]:
    """The traffic of each running process, without what they send each other."""
    node: Counter[str] = Counter()
    for identity in status["identities"]:
        node.update({**identity["counters"], **identity["udp"]})
    inner = node["sibling_bytes"]
    sent = max(node["out_bytes"] - inner, 0)  # a sibling may belong to another process
    found = {"node": Traffic(status["uptime"], node["in_bytes"] - inner, sent)}
    if web := status["web"]:
        counts = web["counters"]
        own = counts["bypass_in_bytes"], counts["bypass_out_bytes"]
        found["web"] = Traffic(web["uptime"] or 0, *own)
    if http := status["http"]:
        counts = Counter(http["counters"])
        tunnel_in = counts["tunnel_in_bytes"]
        tunnel_out = counts["tunnel_bytes"] - tunnel_in
        own = counts["in_bytes"] - tunnel_in, max(counts["out_bytes"] - tunnel_out, 0)
        found["http"] = Traffic(http["uptime"] or 0, *own)
    return found
