"""Today's servers are linked with one of 0.13.0, in virtual time and with 1 % loss."""

import pickle
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from tests.support.clients.release import WITH_REFILL
from tests.support.core.link_traffic import FULL_CACHE_BYTES, measure_traffic
from tests.support.core.linked import Network

pytestmark = pytest.mark.long


class ReleasedStepper:
    def __init__(self, process, settings):
        self._process = process
        pickle.dump(settings, process.stdin)

    def __getattr__(self, name):
        return partial(self._call, name)

    def _call(self, name, *arguments):
        pickle.dump((name, arguments), self._process.stdin)
        self._process.stdin.flush()
        result, changed = pickle.load(self._process.stdout)
        if name == "command":
            arguments[1][:] = changed[1]
        return result


@pytest.fixture
def released():
    WITH_REFILL.require()
    command = [*WITH_REFILL.python, Path(__file__).with_name("stepped_core.py")]
    with ExitStack() as stack:

        def make_core(**settings):
            process = stack.enter_context(Popen(command, stdin=PIPE, stdout=PIPE))
            return None, ReleasedStepper(process, settings)

        yield make_core


@pytest.mark.parametrize(("count", "most"), [(2, 7), (3, 12)])
def test_the_links_lose_no_packet_and_carry_less_than_between_releases(released, count, most):
    """The release leaves more to summaries, whose pauses grow to 384 s."""
    net = Network()
    net.add_server(cache_max_bytes=2_000_000, make_core=released)
    for _ in range(count - 1):
        net.add_server(cache_max_bytes=2_000_000)
    net.fill(net.servers.values(), 2500, size=554)

    traffic = measure_traffic(net, repair_s=600)

    assert traffic.ratio <= most
    assert traffic.missing == 0


def test_full_caches_survive_a_rolling_reboot(released):
    net = Network()
    old = net.add_server(cache_max_bytes=FULL_CACHE_BYTES, make_core=released)
    new = net.add_server(cache_max_bytes=FULL_CACHE_BYTES)
    net.link_all()
    net.fill([old, new], 2000)
    held = new.identities[0].held()

    new.reboot()
    new.wait_until_ready()
    old.reboot()
    net.run(20)

    assert [at.held() for at in old.identities + new.identities] == [held] * 4


def test_both_identities_of_the_release_get_each_packet_at_once(released):
    net = Network(loss=0)
    old = net.add_server(make_core=released)
    new = net.add_server()
    net.link_all()
    net.run(10)
    for number, at in enumerate(2 * old.endpoints + 2 * new.endpoints, 1):
        net.client(number).join(at)
    net.run(1)

    ids = net.publish(new.endpoints[:1], 50)
    net.run(0.04)

    assert old.missing(ids) == [0, 0]
