"""QUIC connections on a faulty link in virtual time, under ASan and UBSan: see pair.c."""

import subprocess

import pytest

from tests.c_files import ROOT, compile_with

pytestmark = pytest.mark.xdist_group("quic pair")

QUIC = ROOT / "srpnode" / "quic"
NGTCP2 = ROOT / "build" / "ngtcp2"


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    program = tmp_path_factory.mktemp("quic") / "pair"
    sources = [
        *QUIC.glob("*.c"),
        *(ROOT / name for name in ("tests/quic/pair.c", "cext/wire.c", "cext/digest.c")),
    ]
    ngtcp2 = (
        [f"-I{NGTCP2}/include", f"-L{NGTCP2}"] if NGTCP2.exists() else ["-lngtcp2_crypto_gnutls"]
    )
    options = ["-g", "-fsanitize=address,undefined", "-fno-sanitize-recover=all", f"-I{QUIC}"]
    compile_with(
        [*options, *map(str, sources), *ngtcp2, "-lngtcp2", "-lgnutls", "-lcrypto"], program
    )
    return program


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize(
    "scenario",
    [
        "requests",
        "outage",
        "stalled-reader",
        "random-loss",
        "loss-and-jitter",
        "early-close",
        "dead-peer",
        "wrong-server-key",
        "wrong-client-key",
    ],
)
def test_data_arrives_intact_or_the_failure_is_reported(pair, scenario, seed):
    done = subprocess.run([pair, scenario, str(seed)], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr[-4000:]


def test_paused_downloads_stop_no_other_and_take_bounded_memory(pair):
    subprocess.run([pair, "paused-downloads", "1"], check=True, timeout=120)
