"""Keeps the gateway's access rules and bandwidth limits equal to those of the running node."""

from collections import Counter

from srpnode.config.applications import OTHER
from srpnode.config.schema import Access, Config
from srpnode.core import ranges
from srpnode.gateway import gateway
from srpnode.process import journal
from srpnode.process.access_rules import Terms, configured_terms, find_denied, read_terms
from srpnode.process.gateway import access_path, read_access
from srpnode.process.journal import Journal

# A client pings at its own keep-alive interval, and a hidden page only once a minute.
MARK_KEEP_ALIVES, MARK_MIN_S = 4, 120


class Rules:
    """The configured rules apply until the node has published its own."""

    def __init__(self, config: Config, log: Journal) -> None:
        self._config = config
        self._log = log
        self._apply(config.access)
        self._terms = configured_terms(config)
        self._earlier_usage: dict[str, Counter[str]] = {}
        self._apply_terms(self._terms)

    def usage(self) -> dict[str, Counter[str]]:
        """The traffic that bypassed the node since the start, by application."""
        rows = zip([OTHER, *self._terms.applications], gateway.usage(), strict=False)
        return {name: Counter(row) + self._earlier_usage.get(name, Counter()) for name, row in rows}

    def follow(self) -> None:
        """Applies reloads and blocks. While the node is stopped, its last rules stay."""
        try:
            access = read_access(self._config)
            if access != self._access:
                self._apply(access)
            if (terms := read_terms(self._config)) != self._terms:
                self._apply_terms(terms)
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            problem = (
                f"{access_path(self._config)}: cannot be read ({error}), so reloads and blocks "
                "do not reach the gateway; check the permissions of its directory"
            )
            self._log.write(journal.TROUBLE, problem, source="access")

    def _apply_terms(self, terms: Terms) -> None:
        mark_s = max(MARK_KEEP_ALIVES * self._config.keep_alive, MARK_MIN_S)
        gateway.set_admission(terms.tokens == "required", terms.is_exhausted, int(1000 * mark_s))
        if terms.revoked != self._terms.revoked:
            gateway.set_revoked(bytes.fromhex(terms.revoked))
        limits = [(bytes.fromhex(cluster), limit) for cluster, limit in terms.applications.values()]
        self._earlier_usage = self.usage()
        gateway.set_bandwidth(terms.bytes_per_second, limits)
        self._terms = terms

    def _apply(self, access: Access) -> None:
        gateway.set_denied(ranges.pack(find_denied(access)))
        self._access = access
