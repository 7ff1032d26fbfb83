"""What the journal says of the counters of a core."""

import io
from types import SimpleNamespace

from srpnode.daemon.node import monitor
from srpnode.process.journal import Journal


def test_skipped_log_entries_are_not_called_dropped_packets(monkeypatch):
    monkeypatch.setattr(monitor, "DROPS_S", 0)
    counters = {"drop_events_full": 3679, "drop_short": 2}
    worker = SimpleNamespace(
        name="a",
        events=list,
        node=SimpleNamespace(counters=lambda: counters),
        loop=SimpleNamespace(counters=lambda: {"in_kernel_drops": 0}),
        filter=SimpleNamespace(state="off"),
    )
    stream = io.StringIO()
    watching = monitor.Monitor(Journal(stream=stream))

    watching.look([worker])
    watching.look([worker])

    assert [line.partition(" a: ")[2] for line in stream.getvalue().splitlines()] == [
        "skipped 3679 log entries in a minute, because they came too fast",
        "dropped 2 packets in a minute: short (2 packets)",
    ]
