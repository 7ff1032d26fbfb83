"""How long confirmations wait on a slow disk, beside the last release: python -m bench.slow_disk

A real node has 2.4 GB of lines and photos in 30 000 rooms, and 400 MB of memory with the page
cache. The disk takes 300 reads and 300 writes a second. Each case starts the node with a cold disk,
and one user writes 20 lines a second throughout. The figure is the longest wait for a confirmation.

    lines     nothing else; the first minute after the start counts apart
    readers   20 members download whole rooms
    upload    somebody uploads 8 MB, as fast as the node lets it
    users     a full archive takes the lines and photos of a busy hour; the figures are the disk's
    full      the archive is 3 % too large, and evicts
    rooms     one address has filled the archive with 470 000 rooms; on a fast disk
    ended     the older half of the packets is gone, and its space returns; on a fast disk
    restore   a backup of 1 GB

`upgraded` is today's node on a file of the last release. This needs root and `make released`.
"""

import argparse
import itertools
import random
import shutil
import signal
import sqlite3
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple, TypeVar

from bench.support import filling
from bench.support.disk_users import Reader, Uploader, User, Writer
from bench.support.limited_disk import LimitedDisk, make_disk
from bench.support.servers import cpu_s_of
from srpnode.archive import files
from tests.support.base.page_cache import drop_cached
from tests.support.clients.release import RELEASED, TODAY, Version
from tests.support.servers.node import Node
from tests.support.servers.status import first_entry, read_archive

SYSTEMS = {"released": (RELEASED, RELEASED), "today": (TODAY, TODAY), "upgraded": (TODAY, RELEASED)}
OPERATIONS_PER_SECOND = 300
TICK_S = 0.05  # so 20 lines a second
START_S = 60
CASE_S = 180  # 0.21.0 makes a checkpoint about every two minutes
PATIENCE_S = 800
READERS = 20
UPLOAD_PACKETS = 8000
LINES_PER_PHOTO, TICKS_PER_LINE = 50, 5  # in the case `users`; a user sends so much in a day
FLOODED_ROOMS = 470_000
DELETE_HALF = """
PRAGMA journal_mode = OFF; PRAGMA cache_size = -400000; PRAGMA secure_delete = OFF;
DELETE FROM packets WHERE serial <= (SELECT max(serial) / 2 FROM packets);
UPDATE rooms SET (packets, bytes, oldest) = (
    SELECT count(*), total(length(data)), ifnull(min(place) >> 16, 0) FROM packets
    WHERE room = rooms.room
);
PRAGMA journal_mode = WAL;
"""

Kind = TypeVar("Kind", bound=User)


class Server(Node):
    """A node of one version, with its state on a limited disk."""

    def __init__(self, version: Version, disk: LimitedDisk) -> None:
        super().__init__()
        self._version = version
        self.disk = disk
        self.state = disk.folder / "state"
        self.state.mkdir(0o700, exist_ok=True)

    def command(self, *words: str) -> list[str]:
        return [*self._version.srpnode, *words]

    def configure(self, disk_bytes: int) -> None:
        sizes = 'max_bytes = "16MB"', f"disk_bytes = {disk_bytes}"
        limits = "[limits]", "replicated_per_minute = 0"
        self.write("[cache]", *sizes, *limits, top="private_network = true")
        self.file.write_text(
            self.file.read_text().replace(f"{self.directory}/state", str(self.state))
        )

    def read_cpu_s(self) -> float:
        assert self.process
        return cpu_s_of(self.process.pid)

    def read_file_bytes(self) -> int:
        return (self.state / files.DATABASE).stat().st_size


class Run(ExitStack):
    """One start of a server, with the user who writes lines."""

    def __init__(self, server: Server) -> None:
        super().__init__()
        self.server = server
        self.chance = random.Random()
        self.users: list[User] = []
        drop_cached(server.state)
        server.start(through=server.disk.through)
        self.callback(server.end, signal.SIGKILL)
        self.entry = first_entry(server)
        self.chatter = self.add(Writer("127.9.0.1", self.entry))

    def add(self, user: Kind) -> Kind:
        self.users.append(self.enter_context(closing(user)))
        return user

    def choose_room(self) -> bytes:
        return filling.name_room(self.chance.randrange(filling.ROOMS))

    def tick(self, seconds: float, ticks_per_line: int = 1) -> Iterator[int]:
        """Lets the users work for so long, and yields after each tick."""
        began_s = time.monotonic()
        for tick in range(round(seconds / TICK_S)):
            if tick % ticks_per_line == 0:
                self.chatter.publish(filling.make_line(self.chance, self.choose_room()))
            for user in self.users:
                user.step()
            yield tick
            time.sleep(max(began_s + (tick + 1) * TICK_S - time.monotonic(), 0))

    def chat(self, seconds: float) -> str:
        """Returns the longest wait."""
        for _ in self.tick(seconds):
            pass
        return f"{self.chatter.take_longest_wait_s():.1f} s"


def measure_lines(run: Run) -> str:
    return f"{run.chat(START_S)} after the start, then {run.chat(CASE_S)}"


def measure_readers(run: Run) -> str:
    run.chat(START_S)
    readers = [run.add(Reader(f"127.9.{n + 1}.1", run.entry, run.chance)) for n in range(READERS)]
    return f"{run.chat(CASE_S / 2)}, beside {sum(each.pages for each in readers)} pages"


def measure_upload(run: Run) -> str:
    run.chat(START_S)
    fragments = filling.make_fragments(run.chance, run.choose_room(), UPLOAD_PACKETS)
    uploader = run.add(Uploader("127.9.1.1", run.entry, fragments))
    began_s = time.monotonic()
    outcome = f"unfinished after {CASE_S} s"
    for _ in run.tick(CASE_S):
        if uploader.is_done:
            outcome = f"{time.monotonic() - began_s:.0f} s"
            break
    return f"{outcome}; others wait {run.chat(START_S / 2)}"


def measure_users(run: Run) -> str:
    run.chat(START_S)
    server = run.server
    server.configure(read_archive(server)["bytes"])
    server.query("reload")
    before = server.disk.read_totals()
    ticks_per_photo = TICKS_PER_LINE * LINES_PER_PHOTO
    days = 32  # of one user; the archive evicts 5 MB at once, so they must bring several times that
    photo: Iterator[bytes] = iter(())
    for tick in run.tick(days * ticks_per_photo * TICK_S, TICKS_PER_LINE):
        if tick % ticks_per_photo == 0:
            photo = filling.make_fragments(run.chance, run.choose_room(), filling.PHOTO_PACKETS)
        for fragment in itertools.islice(photo, 10):
            run.chatter.send(fragment, run.entry)
    totals = zip(server.disk.read_totals(), before, strict=True)
    reads, writes, size = ((new - old) / days for new, old in totals)
    wait_s = run.chatter.take_longest_wait_s()
    costs = f"{reads:.0f} reads, {writes:.0f} writes and {size / 1e6:.0f} MB"
    return f"{wait_s:.1f} s; {costs} for {LINES_PER_PHOTO} lines and a photo"


def measure_eviction(run: Run) -> str:
    first = run.chat(START_S)
    archive = read_archive(run.server)
    run.server.configure(archive["bytes"] * 97 // 100)
    run.server.query("reload")
    wait = run.chat(CASE_S / 2)
    evicted = read_archive(run.server)["counters"]["evicted"] - archive["counters"]["evicted"]
    return f"{first} after the start, then {wait}, beside {evicted} evicted packets"


def measure_return(server: Server) -> str:
    """Ends when the file keeps its size. The deletion is left out, because it would take longer."""
    with closing(sqlite3.connect(server.state / files.DATABASE)) as db:
        db.executescript(DELETE_HALF)
    began_bytes = size = server.read_file_bytes()
    cpu_s = 0.0
    with Run(server) as run:
        for _ in range(0, PATIENCE_S, START_S):
            for _ in run.tick(START_S, ticks_per_line=20):
                pass
            if began_bytes > server.read_file_bytes() >= size:
                break
            size, cpu_s = server.read_file_bytes(), server.read_cpu_s()
        wait_s = run.chatter.take_longest_wait_s()
    return f"{wait_s:.1f} s; {(began_bytes - size) / 1e6:.0f} MB have returned in {cpu_s:.0f} CPU s"


def measure_restore(server: Server) -> str:
    backup = server.disk.folder / "backup.tar"
    options = "-c", str(server.file), str(backup)
    server.start()
    server.end()
    subprocess.run(server.command("backup", *options), check=True, capture_output=True)
    files.delete_all(server.state)
    drop_cached(server.disk.folder)
    began_s = time.monotonic()
    restore = [*server.disk.through, *server.command("restore", "--replace", *options)]
    try:
        subprocess.run(restore, check=True, capture_output=True, timeout=PATIENCE_S)
    except subprocess.TimeoutExpired:
        return f"{server.read_file_bytes() / 1e6:.0f} MB after {PATIENCE_S} s"
    return f"{time.monotonic() - began_s:.0f} s"


def start_for(measure: Callable[[Run], str]) -> Callable[[Server], str]:
    def start_and_measure(server: Server) -> str:
        with Run(server) as run:
            return measure(run)

    return start_and_measure


class Case(NamedTuple):
    measure: Callable[[Server], str]
    operations_per_second: int = OPERATIONS_PER_SECOND
    megabytes: int = 2400
    flooded_rooms: int = 0


CASES = {
    "lines": Case(start_for(measure_lines)),
    "readers": Case(start_for(measure_readers)),
    "upload": Case(start_for(measure_upload)),
    "users": Case(start_for(measure_users)),
    "full": Case(start_for(measure_eviction)),
    "rooms": Case(start_for(measure_eviction), 0, megabytes=100, flooded_rooms=FLOODED_ROOMS),
    "ended": Case(measure_return, 0),
    "restore": Case(measure_restore, megabytes=1000),
}


def fill_once(fillings: Path, version: Version, case: Case) -> Path:
    """Returns the database, of which each case gets a copy."""
    sizes = str(case.megabytes), str(case.flooded_rooms)
    folder = fillings / "-".join(("today" if version is TODAY else "released", *sizes))
    if not folder.exists():
        unfinished = Path(tempfile.mkdtemp(dir=fillings))
        subprocess.run([*version.python, filling.__file__, unfinished, *sizes], check=True)
        unfinished.rename(folder)
    return folder / files.DATABASE


def run_case(fillings: Path, system: str, case: Case) -> str:
    version, writer = SYSTEMS[system]
    database = fill_once(fillings, writer, case)
    with make_disk(case.operations_per_second) as disk, closing(Server(version, disk)) as server:
        shutil.copy(database, server.state)
        server.configure(3_000_000_000)
        return case.measure(server)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--keep", type=Path, help="a folder that keeps the filled archives")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        for name, system in itertools.product(options.cases, options.systems):
            figures = run_case(options.keep or Path(temporary), system, CASES[name])
            print(f"| {name} | {system} | {figures} |", flush=True)


if __name__ == "__main__":
    main()
