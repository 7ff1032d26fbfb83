"""Fixtures for the Python peer: a node for each module, and peers of both kinds."""

from __future__ import annotations

from tests.support.clients.fixtures import (
    net,
    new_world,
    node,
    reference_process,
    shared_net,
)
from tests.support.servers.fixtures import raw, start_node

__all__ = ["net", "new_world", "node", "raw", "reference_process", "shared_net", "start_node"]
