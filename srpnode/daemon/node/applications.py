"""Passes [[application]] to a core, and reads back the usage of each."""

import struct

from srpnode.config.applications import OTHER, cache_retention_s, cluster_id
from srpnode.config.schema import Application
from srpnode.daemon.status import Usage

# Setting and Usage of core/access/applications.pxd.
SETTING = struct.Struct("32s4Q")
USAGE = struct.Struct("4Q")


def pack_settings(applications: list[Application]) -> bytes:
    """Returns the data of an APPLICATIONS command."""
    return b"".join(
        SETTING.pack(
            bytes.fromhex(cluster_id(a)),
            a.peers,
            a.cache_bytes,
            a.bytes_per_second,
            cache_retention_s(a),
        )
        for a in applications
    )


def usage_bytes(applications: list[Application]) -> int:
    """Returns the size of the response to a USAGE command."""
    return USAGE.size * (len(applications) + 1)


def unpack_usage(applications: list[Application], data: bytes) -> dict[str, Usage]:
    """Returns usage and limits by name, with "other" last. A limit of 0 means none.

    The core does not know what the archive has, so archive_status.py adds that.
    """
    other, *named = USAGE.iter_unpack(data)
    rows = zip([*applications, Application(OTHER)], [*named, other], strict=True)
    return {
        application.name: Usage(
            peers=peers,
            cache_packets=0,
            cache_bytes=0,
            in_bytes=in_bytes,
            out_bytes=out_bytes,
            dropped=dropped,
            max_peers=application.peers,
            cache_max_bytes=application.cache_bytes,
        )
        for application, (peers, in_bytes, out_bytes, dropped) in rows
    }
