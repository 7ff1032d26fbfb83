"""Configuration keys of earlier releases. They keep working, with a deprecation warning."""

# The current name of each old key; "" if the key no longer has an effect.
RENAMED = {
    "limits.address_per_minute": "",
    "limits.carried_per_minute": "limits.cross_cluster_per_minute",
    "limits.kept_peers": "limits.saved_peers",
    "limits.peer_out_bytes_per_second": "limits.address_out_bytes_per_second",
    "limits.prefix_per_minute": "",
    "limits.relayed_joins_per_minute": "",
    "limits.unproven_per_second": "limits.unvalidated_per_second",
}
