"""Keeps the gateway's access rules equal to those of the running node."""

from srpnode.config.schema import Access, Config
from srpnode.daemon import journal, policy
from srpnode.daemon.gateway import IPV4_MAPPED, access_path, read_access
from srpnode.daemon.journal import Journal
from srpnode.gateway import gateway


class Rules:
    """The configured rules apply until the node has published its own."""

    def __init__(self, config: Config, log: Journal) -> None:
        self._config = config
        self._log = log
        self._apply(config.access)

    def follow(self) -> None:
        """Applies reloads and blocks. While the node is stopped, its last rules stay."""
        try:
            access = read_access(self._config)
            if access != self._access:
                self._apply(access)
        except FileNotFoundError:
            pass
        except (OSError, ValueError, KeyError, TypeError) as error:
            problem = (
                f"{access_path(self._config)}: cannot be read ({error}), so reloads and blocks "
                "do not reach the gateway; check the permissions of its directory"
            )
            self._log.write(journal.TROUBLE, problem, source="access")

    def _apply(self, access: Access) -> None:
        rules = []
        for network, allow in policy.prefix_rules(access):
            padding = IPV4_MAPPED if network.version == 4 else b""
            bits = 8 * len(padding) + network.prefixlen
            rules.append((padding + network.network_address.packed, bits, allow))
        gateway.set_rules(rules, not access.allow_prefixes)
        self._access = access
