"""Decides whether the node still waits for the caches of other servers, and tells the journal."""

from collections.abc import Sequence

from srpnode.daemon.node.links import Link, Stage
from srpnode.daemon.status import RefillStatus, RemoteStatus
from srpnode.process import journal
from srpnode.process.journal import Journal, Level
from srpnode.process.units import count

LONGEST_S = 900.0
UNLINKED = ("silent", "unresolved", "wrong_id", "excess")


class Refill:
    """Waits for every server, because the first to finish may have a small or empty cache.

    Readiness waits only for the first refill. Otherwise a further server, or the upgrade of one,
    would make all running servers unready at once.
    """

    def __init__(self, log: Journal) -> None:
        self._log = log
        self._views: Sequence[dict[str, Link]] = ()
        self._since_s: dict[str, float] = {}  # by the address of each awaited server
        self._overdue: set[str] = set()
        self._has_been_filled = False
        self._lossy: set[str] = set()  # awaited servers whose skipped packets are reported

    def observe(
        self, now_s: float, remotes: Sequence[RemoteStatus], views: Sequence[dict[str, Link]]
    ) -> None:
        """Notes the start and the end of each wait. views: the links of each of our identities"""
        self._views = views
        awaited = self._find_awaited(remotes)
        for address in self._since_s.keys() - awaited:
            self._report_end(address, [at for at in remotes if at["address"] == address])
        self._since_s = {address: self._since_s.get(address, now_s) for address in awaited}
        overdue = {address for address in awaited if now_s - self._since_s[address] >= LONGEST_S}
        for address in overdue - self._overdue:
            text = (
                f"the cache of {address} has not arrived within {LONGEST_S / 60:g} minutes, so "
                "packets may be missing; the refill continues, so keep that server running"
            )
            self._log.write(journal.HEALTH, text, level=Level.WARNING)
        self._overdue = overdue
        if not awaited and self._has_read_all(remotes):
            self._has_been_filled = True
        self._lossy &= awaited
        for address in awaited - self._lossy:
            self._report_skipped(address, [at for at in remotes if at["address"] == address])

    def describe(self, remotes: Sequence[RemoteStatus]) -> RefillStatus | None:
        """The progress, or None if no cache is awaited. A remote that is new counts at once."""
        awaited = self._find_awaited(remotes)
        if not awaited:
            return None
        sources = [at for at in remotes if at["address"] in awaited]
        links = self._links_to(sources)
        return {
            "percent": sum(link.percent() for link in links) // max(len(links), 1),
            "packets": self._count_packets(sources),
            "delays_readiness": bool(awaited - self._overdue) and not self._has_been_filled,
        }

    def _has_read_all(self, remotes: Sequence[RemoteStatus]) -> bool:
        """A server that is linked only later may have packets that the others lack."""
        stages = {link.stage for link in self._links_to(remotes)}
        is_any_absent = any(at["state"] in UNLINKED for at in remotes)
        return bool(stages & {Stage.FETCHED, Stage.COMPARED}) and not is_any_absent

    def _find_awaited(self, remotes: Sequence[RemoteStatus]) -> set[str]:
        return {at["address"] for at in remotes if self._is_awaited(at)}

    def _is_awaited(self, remote: RemoteStatus) -> bool:
        """A fetch that has begun is awaited even while its source is silent."""
        links = self._links_to([remote])
        if links and all(link.has_ended() for link in links):
            return False
        is_live = remote["state"] in ("up", "connecting")
        return is_live or any(link.stage in (Stage.GREETING, Stage.FETCHING) for link in links)

    def _links_to(self, remotes: Sequence[RemoteStatus]) -> list[Link]:
        ids = {at["peerId"] for at in remotes}
        return [view[peer_id] for view in self._views for peer_id in ids & view.keys()]

    def _count_packets(self, remotes: Sequence[RemoteStatus]) -> int:
        """Each of our identities fetches the same packets, so their numbers are not added."""
        ids = {at["peerId"] for at in remotes}
        totals = (sum(view[at].packets for at in ids & view.keys()) for view in self._views)
        return max(totals, default=0)

    def _report_skipped(self, address: str, remotes: Sequence[RemoteStatus]) -> None:
        if any(link.skipped for link in self._links_to(remotes)):
            text = (
                f"the link loses every copy of some packets from the cache of {address}, so the "
                "refill cannot end; check the MTU, and keep that server running"
            )
            self._log.write(journal.HEALTH, text, level=Level.WARNING)
            self._lossy.add(address)

    def _report_end(self, address: str, remotes: Sequence[RemoteStatus]) -> None:
        stages = {link.stage for link in self._links_to(remotes)}
        if stages & {Stage.COMPARING, Stage.ASSUMED}:
            text = f"{address} has not reported the end of its cache, so packets may be missing"
        elif Stage.FETCHED in stages:
            packets = count(self._count_packets(remotes), "packet")
            text = f"fetched {packets} from the cache of {address}"
        elif Stage.COMPARED in stages:
            text = f"compared caches with {address}, which cannot send retained packets"
        else:
            return
        self._log.write(journal.HEALTH, text)
