"""The transfer benchmark runs and its figures are plausible."""

from dataclasses import replace

import pytest

from bench import transfers
from tests.support.lab.fixtures import laboratory

pytestmark = pytest.mark.full

__all__ = ["laboratory"]


def test_a_stream_and_tcp_share_the_emulated_link(laboratory, monkeypatch):
    monkeypatch.setattr(transfers, "TCP_HEAD_START_S", 0)
    case = replace(transfers.CASES["fairness"], size=transfers.MB)
    mb_per_s, cpu_ms_per_mb, *peaks_mb, tcp_percent = transfers.measure(case, "srpnode")
    assert 0 < 8 * mb_per_s < case.link.mbit
    assert min(cpu_ms_per_mb, *peaks_mb) > 0
    assert 0 < tcp_percent < 100
