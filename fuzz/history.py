"""Whatever arrives on the log's WebSocket, its parsers return valid values or raise LogError.

    python -m fuzz.history DIRECTORY [-max_total_time=SECONDS]

The options are libFuzzer's. DIRECTORY keeps the inputs that reach new code.
"""

import inspect
import sys
from contextlib import suppress
from pathlib import Path

from srpnode.core import codec, logwire
from srpnode.core.logwire import LogError
from srpnode.history import requests
from srpnode.history.engine import START

ID = bytes(range(32))
PACKET = codec.encode(codec.PUBLISH, cluster_id=ID, subcluster_id=ID, packet_id=ID, message=b"x")
RECORD = logwire.join_record([PACKET, PACKET])
HEADERS = (
    {"op": "hello", "cluster": ID.hex(), "host": "node.example.org"},
    {"op": "open", "proof": 2 * ID.hex()},
    {"op": "append", "size": len(RECORD), "offset": 0, "mark": True},
    {"op": "read", "after": START, "limit": 100, "wait": True},
    {"op": "fetch", "cursor": START, "offset": 65_536},
    {"records": [[START, 100, len(RECORD)], [START, 100, 100_000]]},
)
SEEDS = [logwire.encode(1, {"room": ID.hex(), **header}, RECORD) for header in HEADERS]


def run(message: bytes) -> None:
    try:
        frame = logwire.decode(message)
    except LogError:
        return
    with suppress(LogError):
        request = requests.parse(frame)
        assert 0 <= request.limit <= logwire.PAGE_RECORDS
        assert 0 <= request.size <= logwire.RECORD_BYTES_MAX
        assert len(request.room) == 32 or request.op in ("hello", "ping")
    with suppress(LogError):
        assert b"".join(each.data or b"" for each in logwire.read_page(frame)) == frame.body
    with suppress(LogError):
        assert logwire.join_record(logwire.split_record(frame.body)) == frame.body
        assert len(logwire.check_record(frame.body, ID, ID)[0]) == logwire.ID_BYTES


if __name__ == "__main__":
    import atheris

    corpus = Path(sys.argv[1])
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(SEEDS):
        (corpus / f"seed-{number}").write_bytes(seed)
    for value in (run, *vars(logwire).values(), *vars(requests).values()):
        if inspect.isfunction(value):
            atheris.instrument_func(value)
    atheris.Setup(sys.argv, run)
    atheris.Fuzz()
