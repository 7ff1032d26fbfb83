"""What gateway and HTTP service enforce for the node. The access file (gateway.py) carries it."""

from typing import NamedTuple, TypedDict

from srpnode.config.applications import cluster_id, effective_access
from srpnode.config.schema import Access, Config
from srpnode.core import ranges
from srpnode.process import exchange
from srpnode.process.gateway import access_path


class Terms(NamedTuple):
    """The keys of the access file besides its prefix rules."""

    tokens: str  # off, optional or required
    bytes_per_second: int  # 0: unlimited
    applications: dict[str, tuple[str, int]]  # cluster ID and bytes per second, by name
    deny_clusters: list[str]
    guarded_quota_bytes: int  # the quota, if refused clients must not use it up; else 0
    is_exhausted: bool = False  # the quota refuses everybody
    revoked: str = ""  # AccessSettings.pack_revoked(), in hexadecimal
    stamp: str = ""  # changes with issuers and revocations


# During an upgrade, the running node may publish only some of the keys.
_Published = TypedDict("_Published", Terms.__annotations__, total=False)  # type: ignore[misc]


def configured_terms(config: Config) -> Terms:
    """The terms without blocks, revocations and the volume used."""
    refuses = config.access.require_token or effective_access(config).allow_clusters
    is_guarded = refuses and config.limits.volume_action != "warn"
    if config.access.require_token:
        tokens = "required"
    elif config.issuer:
        tokens = "optional"
    else:
        tokens = "off"
    return Terms(
        tokens,
        config.limits.bandwidth_out_bytes_per_second,
        {each.name: (cluster_id(each), each.bytes_per_second) for each in config.application},
        config.access.deny_clusters,
        config.limits.volume_bytes_per_month if is_guarded else 0,
    )


def read_terms(config: Config) -> Terms:
    """The published terms; the configuration supplies those that the node has left out.

    Raises OSError or ValueError.
    """
    published = exchange.load_cached(access_path(config), _Published)
    return configured_terms(config)._replace(**published)


def prefix_rules(denied: list[str], allowed: list[str]) -> list[ranges.Rule]:
    """The first matching rule decides, so the denied prefixes come first. Raises ValueError."""
    rules = []
    for prefixes, is_allowed in ((denied, False), (allowed, True)):
        for prefix in prefixes:
            address, length = prefix.split("/")
            rules.append((address, int(length), is_allowed))
    return rules


def find_denied(access: Access) -> list[int]:
    """The ranges of the addresses that the prefix rules refuse. Raises ValueError."""
    rules = prefix_rules(access.deny_prefixes, access.allow_prefixes)
    return ranges.find_refused(rules, default_allow=not access.allow_prefixes)
