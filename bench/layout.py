"""What the archive costs for each packet, by the size of SQLite's pages: python -m bench.layout

It fills a store, turns half of it over, and then measures commits of 1, 4 and 60 packets, as at 1,
200 and 3000 packets a second. Half of the packets are lines in 5000 rooms, and half are fragments
of photos, unless --only chooses one kind. No network is involved. The store has an ext4 file system
of its own, on a loop device that counts the bytes written. This needs root.
"""

import argparse
import itertools
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench.support.filling import make_datagrams
from srpnode.archive import schema
from srpnode.archive.archive import Archive
from srpnode.archive.cores import Arrival
from srpnode.archive.settings import Settings
from srpnode.core.node import Node

ROOMS = 5000
RATES = {1: 1, 4: 200, 60: 3000}  # packets a second, by the packets in a commit
MEASURED_PACKETS = 9000
MOUNT = 'mount -o loop "$0" "$1"; shift; exec "$@"'


def count_written_bytes(folder: Path) -> int:
    device = folder.stat().st_dev
    figures = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
    return 512 * int(figures.split()[6])


def measure(folder: Path, megabytes: int, only: str) -> None:
    core, now_ms = Node(peer_id=bytes(range(32)), seed=bytes(32)), 10**9

    def ask(kind: int, data: bytes) -> tuple[int, bytes]:
        answer = bytearray(data)
        return core.run_command(kind, answer), bytes(answer)

    archive = Archive(folder, Settings(megabytes * 10**6), [ask], lambda: (now_ms, now_ms), 0)
    datagrams = make_datagrams(random.Random(1), only, ROOMS)

    def commit(count: int, step_ms: int) -> float:
        """Returns the CPU time."""
        nonlocal now_ms
        batch = [Arrival(0, *each) for each in itertools.islice(datagrams, count)]
        now_ms += step_ms
        began_s = time.process_time()
        archive.submit(lambda store: store.add(batch, store.clock.now_s()))
        while archive.write() <= now_ms:
            pass
        return time.process_time() - began_s

    commits = megabytes * (15 if only == "lines" else 11) // 10  # each takes 1 to 1.8 MB
    for _ in range(commits):
        commit(1000, 86_400_000 // megabytes)
    report = archive.report()
    cells = [f"{report.used_bytes / report.usage[b''].bytes:.2f}"]
    cells.append(str(report.packets // megabytes))
    for count, rate in RATES.items():
        written_bytes = count_written_bytes(folder)
        cpu_s = sum(commit(count, 1000 * count // rate) for _ in range(MEASURED_PACKETS // count))
        written_kb = (count_written_bytes(folder) - written_bytes) / MEASURED_PACKETS / 1000
        cells.append(f"{written_kb:.0f} kB, {1e6 * cpu_s / MEASURED_PACKETS:.0f} µs")
    archive.close()
    print(f"| {schema.PAGE_BYTES} | {' | '.join(cells)} |", flush=True)


def measure_on_new_disk(page_bytes: int, megabytes: int, only: str) -> None:
    """The image is in memory, so a sync costs no waiting."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:
        image, folder = Path(name, "image"), Path(name, "disk")
        folder.mkdir()
        options = "-q", "-b4096", "-m0", "-Elazy_itable_init=0,lazy_journal_init=0"
        size = f"{2 * megabytes + 300}M"
        subprocess.run(["mkfs.ext4", *options, image, size], check=True, capture_output=True)
        words = f"--megabytes={megabytes}", f"--pages={page_bytes}", f"--in={folder}"
        program = sys.executable, "-m", "bench.layout", *words, f"--only={only}"
        mount = "unshare", "--mount", "sh", "-ec", MOUNT, image, folder
        subprocess.run([*mount, *program], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=100, help="of the store")
    parser.add_argument("--pages", type=int, nargs="+", default=[512, 4096, 8192])
    parser.add_argument("--only", choices=["both", "lines", "photos"], default="both")
    parser.add_argument("--in", dest="folder", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.folder:
        (schema.PAGE_BYTES,) = options.pages
        measure(options.folder, options.megabytes, options.only)
        return
    print("| page | disk ÷ datagrams | packets in a MB | 1 a second | 200 | 3000 |")
    print("|---:|---:|---:|---|---|---|", flush=True)
    for page_bytes in options.pages:
        measure_on_new_disk(page_bytes, options.megabytes, options.only)


if __name__ == "__main__":
    main()
