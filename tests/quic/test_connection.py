"""QUIC connections on a faulty link in virtual time, under ASan and UBSan: see pair.c."""

import subprocess

import pytest

from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S

pytestmark = pytest.mark.full


@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "scenario",
    [
        "requests",
        "outage",
        "stalled-reader",
        "random-loss",
        "loss-and-jitter",
        "loss-and-ordered-jitter",
        "slower-line",
        "early-close",
        "dead-peer",
        "wrong-server-key",
        "wrong-client-key",
    ],
)
def test_data_arrives_intact_or_the_failure_is_reported(scenario, seed):
    done = subprocess.run(
        [built("quic_pair"), scenario, str(seed)],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )
    assert done.returncode == 0, done.stderr[-4000:]


def test_paused_downloads_stop_no_other_and_take_bounded_memory():
    subprocess.run([built("quic_pair"), "paused-downloads", "1"], check=True, timeout=DEADLINE_S)
