"""One bounded measurement, as the tests of the bench need it."""

from pathlib import Path

from bench.support.measure import Sample, run_load
from bench.support.servers import Server, Spec
from tests.support.base.ports import free_port

COUNT = 2000
ENDPOINTS = 1000


def send(
    built: dict[str, Path], spec: Spec, workload: str, *options: str, port: int | None = None
) -> tuple[Sample, str]:
    """Sends COUNT datagrams to a server of this kind. Returns the result and its output."""
    with Server(spec, free_port(), None) as server:
        fixed = [
            "--port",
            str(port or free_port()),
            "--endpoints",
            str(ENDPOINTS),
            "--count",
            str(COUNT),
        ]
        fixed += ["--window", "64"]
        sample = run_load(
            built["load"], None, server, workload, [*fixed, *options], fanout=1, silent=False
        )
    return sample, server.log
