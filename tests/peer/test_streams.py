"""Byte streams between Python peers, through a real node."""

import asyncio
import os
import sys

import pytest

from srpnode import (
    ClosedError,
    Encryption,
    StreamRefusedError,
    StreamsUnsupportedError,
    UnreachableError,
)
from srpnode.peer import streams
from srpnode.peer.delivery.sessions import multiplex
from srpnode.quic import connection, engine, transport
from tests.peer.stream_ends import KEY, echo, open_both_ends, two_members
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually

pytestmark = pytest.mark.full


@pytest.fixture(params=["quic", "session"])
def carrier(request, monkeypatch):
    """An installation without QUIC uses sessions."""
    if request.param == "session":
        monkeypatch.setitem(sys.modules, "srpnode.quic.engine", None)
    return request.param


async def ask(peer, data):
    reader, writer = await peer.open_connection("echo")
    writer.write(data)
    writer.write_eof()
    response = await reader.read()
    writer.close()
    await writer.wait_closed()
    return response


@pytest.mark.parametrize("ending", ["close", "abort", "eof"])
@asynchronous
async def test_a_protocol_can_end_its_stream_from_a_callback(
    new_world, carrier, ending, monkeypatch
):
    class Ender(asyncio.Protocol):  # its eof_received() returns None, which asks for close()
        def data_received(self, data):
            calls.append(data)
            assert data, "an endless loop"
            if ending != "eof":
                getattr(stream, ending)()

        def connection_lost(self, error):
            calls.append(error)

    monkeypatch.setattr(transport, "PIECE_BYTES", 1)
    async with two_members(new_world) as pair:
        _, writer, _, far_writer = await open_both_ends(pair)
        stream, calls = writer.transport, []
        stream.set_protocol(Ender())
        stream.pause_reading()
        far_writer.write(b"ab")
        far_writer.write_eof()
        await eventually(lambda: stream._connection.quic.status(stream._id).has_fin, "all data")
        stream.resume_reading()
        stream.update()  # raises here what the event loop would only log
        assert stream.is_closing()
        await stream.outcome
        assert calls == ([b"a", b"b", None] if ending == "eof" else [b"a", None])
        far_writer.transport.abort()


@asynchronous
async def test_streams_in_both_directions_arrive_intact_on_a_lossy_link(new_world, carrier, link):
    async with two_members(new_world) as pair:
        pair.own_room.start_server("echo", echo)
        peers = [pair.peer, pair.room.peers[pair.client.peer_id]]
        sent = [os.urandom(size) for size in (0, 1, 1200, 32768, 500_000, 700_000)]
        assert await asyncio.gather(*map(ask, peers * 3, sent)) == sent


@asynchronous
async def test_streams_above_the_limit_wait_for_their_turn(new_world, carrier):
    async with two_members(new_world) as pair:
        _, writer = await pair.peer.open_connection("echo")
        carrier = engine if writer.get_extra_info("carrier") == "quic" else multiplex
        sent = [b"%d" % number for number in range(carrier.STREAMS_MAX + 257)]
        assert await asyncio.gather(*(ask(pair.peer, data) for data in sent)) == sent
        assert pair.server.counters()["streams_accepted"] == len(sent) + 1


@asynchronous
async def test_a_reader_that_stops_holds_up_only_its_own_writer(new_world, carrier):
    async with two_members(new_world) as pair:
        _, writer, far_reader, _far_writer = await open_both_ends(pair)
        data = os.urandom(8_000_000)
        writer.write(data)
        drained = asyncio.create_task(writer.drain())
        await eventually(lambda: writer.transport.get_write_buffer_size() < 7e6, "a full window")
        assert await ask(pair.peer, data[:500_000]) == data[:500_000]
        assert not drained.done()
        assert await far_reader.readexactly(len(data)) == data
        await drained


@asynchronous
async def test_the_server_knows_who_has_connected(new_world, carrier):
    async with two_members(new_world) as pair:
        *_, far_writer = await open_both_ends(pair)
        assert far_writer.get_extra_info("peer").public_key == pair.client.public_key
        assert far_writer.get_extra_info("carrier") == carrier


@asynchronous
async def test_a_name_is_served_once_in_its_own_room_until_it_is_closed(new_world, carrier):
    async with two_members(new_world) as pair:
        (await pair.server.subcluster(os.urandom(32))).start_server("once", echo)
        await open_both_ends(pair)
        with pytest.raises(StreamRefusedError, match="no server 'once'"):
            await pair.peer.open_connection("once")
        with pytest.raises(ValueError, match="already has a server"):
            pair.room.start_server("echo", echo)


@asynchronous
async def test_a_peer_that_never_used_streams_refuses_them(new_world, carrier):
    async with two_members(new_world) as pair:
        with pytest.raises(ConnectionRefusedError):
            await pair.room.peers[pair.client.peer_id].open_connection("echo")


@asynchronous
async def test_a_server_with_too_many_handlers_says_so(new_world, carrier, monkeypatch):
    monkeypatch.setattr(streams, "HANDLERS_MAX", 1)
    async with two_members(new_world) as pair:
        _first = await pair.peer.open_connection("echo")
        with pytest.raises(StreamRefusedError, match="too many streams"):
            await pair.peer.open_connection("echo")


@asynchronous
async def test_a_failing_handler_is_logged_and_resets_the_stream(new_world, carrier, caplog):
    async def fail(reader, writer):
        raise KeyError(await reader.readline())

    async with two_members(new_world) as pair:
        pair.room.start_server("fail", fail)
        reader, writer = await pair.peer.open_connection("fail")
        writer.write(b"\n")
        with pytest.raises(ConnectionResetError, match="aborted"):
            await reader.read()
    assert "the handler of stream 'fail' failed" in caplog.text


@asynchronous
async def test_writing_to_a_closed_stream_fails_but_its_response_stays_readable(new_world, carrier):
    async with two_members(new_world) as pair:
        reader, writer, _, far_writer = await open_both_ends(pair)
        far_writer.write(bytes(600_000))
        far_writer.close()
        await far_writer.wait_closed()
        writer.write(b"too late")
        with pytest.raises(BrokenPipeError):
            await writer.wait_closed()
        assert await reader.read() == bytes(600_000)


@asynchronous
async def test_closing_a_peer_delivers_closed_streams_and_resets_open_ones(
    new_world, carrier, link
):
    async with two_members(new_world) as pair:
        _, finished, complete, _one = await open_both_ends(pair)
        _, _unfinished, truncated, _other = await open_both_ends(pair)
        finished.write(bytes(1_000_000))
        finished.close()
        await pair.client.close(DEADLINE_S)
        assert await complete.read() == bytes(1_000_000)
        with pytest.raises(ConnectionResetError):
            await truncated.read()
        with pytest.raises(ClosedError):
            await pair.peer.open_connection("echo")


@asynchronous
async def test_closing_a_peer_warns_about_data_that_it_cannot_deliver(new_world, carrier, caplog):
    async with two_members(new_world) as pair:
        _, writer, *_far = await open_both_ends(pair)
        writer.write(bytes(20_000_000))
        writer.close()
        await pair.client.close(0.1)
    assert "before a peer confirmed all data" in caplog.text


@asynchronous
async def test_leaving_ends_the_servers_and_streams_of_a_room(new_world, carrier):
    async with two_members(new_world) as pair:
        reader, *_others = await open_both_ends(pair)
        server = pair.room.start_server("other", echo)
        pair.room.leave()
        await server.serve_forever()
        with pytest.raises(ConnectionResetError):
            await reader.read()
        await eventually(lambda: not pair.own_room.peers, "the server has left")
        with pytest.raises(UnreachableError, match="has left"):
            await pair.peer.open_connection("echo")


@asynchronous
async def test_an_unused_connection_is_closed_and_replaced_on_demand(new_world, monkeypatch):
    """Connections are invisible to applications, so this looks at the table."""
    monkeypatch.setattr(connection, "UNUSED_S", 0.01)
    async with two_members(new_world) as pair:
        for _ in range(streams.INCOMING_PER_PEER + 1):
            assert await ask(pair.peer, b"again") == b"again"
            await eventually(lambda: not pair.server._parts.streams._all(), "no connection is left")


@pytest.mark.parametrize("end", ["client", "server"])
@asynchronous
async def test_an_end_without_the_announced_signing_key_is_rejected(new_world, end):
    """No option makes a peer announce one key and use another."""
    async with two_members(new_world) as pair:
        (room,) = getattr(pair, end)._parts.streams._rooms.values()
        room.signing_keys = Encryption.create_key_pair()
        with pytest.raises(UnreachableError, match="signing key"):
            await pair.peer.open_connection("echo")
        assert pair.server.counters()["streams_accepted"] == 0


@pytest.mark.parametrize(
    ("is_connected", "counter"), [(False, "stream_packets_ignored"), (True, "streams_refused")]
)
@asynchronous
async def test_a_client_without_the_room_key_is_not_served(new_world, is_connected, counter):
    """The client's key is replaced after it has joined, because it could not join without."""
    async with two_members(new_world) as pair:
        if is_connected:
            await ask(pair.peer, b"")
        pair.own_room._room.sealer = (await pair.client.subcluster(os.urandom(32)))._room.sealer
        with pytest.raises(UnreachableError):
            await pair.peer.open_connection("echo", timeout_s="500ms")
        await eventually(lambda: pair.server.counters()[counter], counter)
        assert pair.server.counters()["streams_accepted"] == is_connected


@asynchronous
async def test_peers_with_and_without_quic_connect_through_their_session(new_world, monkeypatch):
    async with two_members(new_world) as pair:
        monkeypatch.setitem(sys.modules, "srpnode.quic.engine", None)
        plain = await pair.world.peer()
        room = await plain.subcluster(KEY)
        room.start_server("echo", echo)
        peer = await eventually(lambda: pair.room.peers.get(plain.peer_id), "it has joined")
        assert await ask(peer, b"there") == b"there"
        assert await ask(room.peers[pair.server.peer_id], b"back") == b"back"


@pytest.mark.parametrize("carrier", ["session"], indirect=True)
@asynchronous
async def test_a_peer_without_a_session_has_no_streams(new_world, carrier):
    """The peer is given the capabilities of a Socket peer."""
    async with two_members(new_world) as pair:
        pair.peer._member.capabilities = 0
        with pytest.raises(StreamsUnsupportedError, match=r"use emit\(\)"):
            await pair.peer.open_connection("echo")


@asynchronous
async def test_a_stream_takes_the_session_if_the_accepting_end_finds_the_path_narrow(
    new_world, monkeypatch
):
    """On a real narrow path either end may notice first, so this makes the accepting end do so."""
    update = connection.Connection.update

    def refuse_handshake(self):
        update(self)
        if self.extra["carrier"] == "quic":
            self.binding = b""  # the handshake is too large for the path
            if self.on_stream:
                self.close(connection.MTU_REASON)

    monkeypatch.setattr(connection.Connection, "update", refuse_handshake)
    async with two_members(new_world) as pair:
        await eventually(lambda: pair.peer.reliable, "a session")

        _, writer = await pair.peer.open_connection("echo")

        assert writer.get_extra_info("carrier") == "session"
        writer.close()
