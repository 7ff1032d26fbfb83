"""Checks [[application]], and derives cluster IDs and access rules from it."""

import hashlib

from srpnode.config.schema import Application

OTHER = "other"
APPLICATIONS_MAX = 63  # cext/applications.h
CACHE_BYTES_MIN = 64_000  # of a reservation, and of the shared rest
LEAST = {"cache_bytes": CACHE_BYTES_MIN, "bytes_per_second": 2_000}


def cluster_id(application: Application) -> str:
    """Returns the ID in hexadecimal, derived as by Encryption.create_cluster_id()."""
    text = application.cluster or application.name
    return application.cluster_id or hashlib.sha256(text.encode()).hexdigest()
