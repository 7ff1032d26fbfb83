"""An upload that outpaces the server's disk slows down, instead of being dropped and repeated."""

from dataclasses import replace

import pytest

from srpnode.core import codec
from tests.socket.scenes import MODULE, SENDER, list_notes, play
from tests.support.lab.model.runner import RELEASE, Cores
from tests.support.lab.model.watched import read_type

pytestmark = [pytest.mark.full, pytest.mark.one_version]

CACHE_BYTES = 600_000
PHOTO_PACKETS = 1000  # twice as many as the cache holds
SYNC_MS = 2000
DAY_S = 86_400
PHOTO = f"""{SENDER}
if (!isSender) await room.on('photo', value => note(value.length))
at(12, async () => {{
  await room.emit('photo', Buffer.alloc({1024 * PHOTO_PACKETS}, 7))
  await sent(peer)
  note('sent')
}})
"""


class Server(Cores):
    """Each of its commits takes SYNC_MS."""

    def __init__(self):
        super().__init__({"cache_max_bytes": CACHE_BYTES})
        self.copies = 0  # that the sender has sent
        self._synced_ms = 0

    def start(self, entries, mono_us, wall_ms):
        super().start(entries, mono_us, wall_ms)
        archive = self._disks[0].archive
        archive.settings = replace(archive.settings, max_bytes=100 * CACHE_BYTES)
        archive.write()
        for core in archive.cores:
            core.attach(DAY_S)  # a new server would also invite the sender's whole cache

    def _write(self, server):
        if self._time[1] >= self._synced_ms:
            self._synced_ms = self._time[1] + SYNC_MS
            super()._write(server)
        return self._synced_ms

    def step(self, identity, mono_us, wall_ms, datagram):
        if datagram and datagram[1] == "198.18.100.100":
            self.copies += read_type(datagram[0]) == codec.PUBLISH
        return super().step(identity, mono_us, wall_ms, datagram)


@pytest.mark.parametrize("module", [MODULE, RELEASE], ids=["current", "released"])
def test_a_photo_passes_a_slow_disk_with_each_packet_sent_once(model, module):
    server = Server()

    run = play(model, PHOTO, cores=server, module=module, is_idle=True, length_s=60)

    assert [list_notes(journal) for journal in run.journals] == [["sent"], [1024 * PHOTO_PACKETS]]
    assert sum(counters["uploads_slowed"] for counters in run.counters) > 0
    assert sum(counters["cache_dropped"] for counters in run.counters) == 0
    assert server.copies < 1.1 * PHOTO_PACKETS
    assert run.warnings == []
