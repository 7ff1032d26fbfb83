"""An edit rebuilds the extensions that depend on it, and no others."""

from pathlib import Path

from cext.dependencies import find_sources

ROOT = Path(__file__).parents[1]


def dependants(name):
    modules = ROOT.glob("srpnode/*/*.pyx")
    return {pyx.stem for pyx in modules if ROOT / "srpnode" / name in find_sources(pyx, ROOT)}


def test_a_packet_handler_rebuilds_only_the_core():
    assert dependants("core/contact/ping.pxd") == {"node"}
    assert "node" in dependants("core/client/paths.pxd")


def test_an_included_file_counts():
    assert dependants("core/limits.pxi") == {"node"}


def test_the_state_layout_rebuilds_the_drivers_of_the_core():
    assert dependants("core/state.pxd") >= {"node", "loop", "driver", "world"}
    assert "filter" not in dependants("core/state.pxd")
