"""The records of the cache, in the handover of 0.18.0. test_cache_file.py has today's file."""

import io
import struct
import zlib

import pytest

from srpnode.core import codec
from srpnode.daemon.state.handover import read_cache
from tests.support.core.applications import CHAT, Host
from tests.support.core.disk import write_cache
from tests.support.core.world import START_US, Peer, named, only


def saved(host):
    file = io.BytesIO()
    write_cache(host.node, file)
    return file.getvalue()


def restarted(data, *applications, after_s=1, **settings):
    host = Host(*applications, seed=b"s" * 32, mono_us=START_US + after_s * 1_000_000, **settings)
    assert read_cache(host.node, io.BytesIO(data)) == (host.cached(), "")
    assert host.take() == []
    return host


def version_1(datagram, size=None):
    record = struct.pack(">II", 2000, size or len(datagram)) + datagram
    chunk = struct.pack(">II", len(record), zlib.crc32(record)) + record
    return b"srpnode-cache\x01" + chunk + bytes(8)


PUBLISH = Peer("198.51.100.7").publish(b"hello")


def test_version_1_stays_readable():
    host = restarted(version_1(PUBLISH))
    peer = host.connect(Peer("198.51.100.8"))
    sent = host.send(peer, peer.query(named("hello"), named("query"), host.wall_ms))
    assert [each.frame["message"] for each in only(sent, codec.QUERY)] == [b"hello"]
    host.send(peer, PUBLISH)
    assert host.cached() == 1


def test_a_larger_cache_gets_every_packet_in_order():
    old = Host(CHAT, cache_max_bytes=1_000_000)
    chat, others = old.publish("chat", 50), old.publish("unnamed", 600)
    new = restarted(saved(old), cache_max_bytes=9_000_000)
    assert (new.held("chat"), new.held("unnamed")) == (chat, others)
    old.advance(2)
    new.advance(2)
    assert new.node.gauges()["summary"] == old.node.gauges()["summary"]


def test_a_smaller_cache_keeps_reservations_and_the_newest_packets():
    old = Host(cache_max_bytes=1_000_000)
    chat, others = old.publish("chat", 50), old.publish("unnamed", 600)
    new = restarted(saved(old), CHAT, siblings=(Peer("203.0.113.6"),))
    assert new.held("chat") == chat
    assert new.held("unnamed")[-30:] == others[-30:]
    assert 170_000 < new.usage()["other"]["cache_bytes"] <= 200_000


def test_packets_expire_when_they_would_have():
    old = Host()
    _, soon, late = (old.publish("chat", 1, ttl=1000 * seconds) for seconds in (10, 60, 9000))
    new = restarted(saved(old), after_s=40, cache_ttl=100)
    assert new.held("chat") == soon + late
    new.advance(18)
    assert new.held("chat") == soon + late
    new.advance(5)
    assert new.held("chat") == late
    new.advance(80)  # the new cache.ttl applies too
    assert new.held("chat") == []


def test_every_truncation_and_changed_byte_is_detected():
    data, host = version_1(PUBLISH), Host()
    for at in range(len(data)):
        assert read_cache(host.node, io.BytesIO(data[:at]))[1], at
        changed = data[:at] + bytes([data[at] ^ 0x80]) + data[at + 1 :]
        assert read_cache(host.node, io.BytesIO(changed))[1], at
    assert host.held("cluster") == [named("hello")]


@pytest.mark.parametrize(
    "data",
    [
        b"srpnode-cache\x02",
        version_1(b"no packet"),
        version_1(Peer("198.51.100.7").ping()),
        version_1(PUBLISH, size=0xFFFFFFFF),
    ],
    ids=["newer", "garbage", "ping", "size"],
)
def test_unusable_data_is_discarded(data):
    assert read_cache(Host().node, io.BytesIO(data)) == (0, "discarded the rest, which is damaged")
