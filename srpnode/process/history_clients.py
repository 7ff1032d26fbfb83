"""Tells the node who is connected to history, because such a client may have no peer.

The list has addresses and subjects, so it is not part of the status file, which everybody can read.
The node reads it from a Unix socket, which service/client_list.py serves.
"""

import ipaddress
import socket
import time
from collections.abc import Iterator
from typing import Annotated, NotRequired, TypedDict

from srpnode.config.schema import Config
from srpnode.process import exchange
from srpnode.process.exchange import Figures, Text, matching

TIMEOUT_S = 2.0
LIST_BYTES_MAX = 32_000_000  # 100 000 clients take about 15 MB
PART_BYTES = 1 << 16
# The further keys of each row of `srpnode peers --json`.
AS_PEER: Figures = {
    "identity": "history",
    "peerId": None,
    "port": 0,
    "natType": 0,
    "validated": True,
    "connected": True,
    "indexed": False,
    "browser": False,
    "distance": None,
    "age": 0,
    "uptime": 0,
    "path": "websocket",
    "maxDatagram": None,
    "roomIds": [],
    "roomCount": 0,
    "program": "srpnode",
    "stuck": False,
    "refused": False,
    "silent": False,
}


def _address(text: str) -> str:
    return str(ipaddress.ip_address(text.partition("%")[0]))


class HistoryClient(TypedDict):
    """One admitted connection."""

    address: Annotated[str, _address]
    clusters: list[Annotated[str, matching("[0-9a-f]{16}")]]
    subject: NotRequired[Text]
    expires: NotRequired[int]
    application: NotRequired[Text]
    dailyBytes: NotRequired[int]  # what its address has used of the daily limit, if there is one
    dailyMaxBytes: NotRequired[int]


def socket_path(config: Config) -> str:
    """The Unix socket of the HTTP service."""
    return config.http.status_file + ".clients"


def read(config: Config) -> Iterator[Figures]:
    """The rows for `srpnode peers`. Raises OSError or ValueError."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(TIMEOUT_S)
        try:
            connection.connect(socket_path(config))
        except (FileNotFoundError, ConnectionRefusedError):  # it is stopped
            return iter(())
        clients = exchange.decode(_receive_all(connection), list[HistoryClient])
    return ({**AS_PEER, **client, "clusterIds": client["clusters"]} for client in clients)


def _receive_all(connection: socket.socket) -> bytes:
    end_s = time.monotonic() + TIMEOUT_S
    received = bytearray()
    while part := connection.recv(PART_BYTES):
        received += part
        if len(received) > LIST_BYTES_MAX or time.monotonic() > end_s:
            raise ValueError("the list is too long")
    return bytes(received)
