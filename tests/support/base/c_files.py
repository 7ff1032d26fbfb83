"""The C programs of the tests, each compiled once into build/tests/c.

`python -m tests.support.base.c_files` compiles all that are stale, and `--plain` only those that `make test`
needs. A test asks for a program with built(), which compiles it only if make has not.
"""

import fcntl
import os
import struct
import subprocess
import sys
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.support.base.waiting import DEADLINE_S

ROOT = Path(__file__).parents[3]
OUTPUT = ROOT / "build" / "tests" / "c"
NGTCP2 = ROOT / "build" / "ngtcp2"
FOLDERS = [ROOT / "cext", ROOT / "srpnode" / "gateway", ROOT / "srpnode" / "quic"]
CEXT = sorted(path.stem for path in (ROOT / "cext").glob("*.c"))
WARNINGS = ["-std=c11", "-D_GNU_SOURCE", "-Wall", "-Wextra", "-Wshadow", "-Wpedantic", "-Werror"]
SHARED = ["-O1", "-g", "-shared", "-fPIC"]
SANITIZE = [
    "-g",
    "-O1",
    "-fsanitize=address,undefined,float-cast-overflow",
    "-fno-sanitize-recover=all",
]
# Each fuzz/fuzz_TARGET.c, and the files of cext/ and srpnode/gateway/ that it is linked with.
FUZZERS = {
    "digest": ["digest"],
    "dtls": ["dtls", "digest"],
    "frames": ["frames"],
    "json": ["json"],
    "message": ["message", "json", "digest"],
    "peers": ["peers", "digest"],
    "relay": ["message", "json", "digest", "wire"],
    "sctp": ["sctp", "budget"],
    "store": ["store", "peers", "digest"],
    "stun": ["stun", "digest"],
    "table": [],
    "tokens": ["digest"],
    "wire": ["wire", "digest"],
}


@dataclass(frozen=True)
class Product:
    """A program, a library or an object file.

    sources    C files, relative to the top of the tree
    options    for the compiler and the linker
    objects    names of other products that it is linked with
    """

    sources: Sequence[str]
    options: Sequence[str]
    objects: Sequence[str] = ()


def _quic_options() -> list[str]:
    ours = [f"-I{NGTCP2}/include", f"-L{NGTCP2}"]
    ngtcp2 = ours if NGTCP2.exists() else ["-lngtcp2_crypto_gnutls"]
    return [*ngtcp2, "-lngtcp2", "-lgnutls", "-lcrypto"]


def _sanitized(*names: str) -> list[str]:
    return [f"{name}.asan.o" for name in names]


def _find(pattern: str) -> list[str]:
    return sorted(str(path.relative_to(ROOT)) for path in ROOT.glob(pattern))


PLAIN = {
    "count_malloc.so": Product(["tests/net/count_malloc.c"], SHARED),
    "counting.so": Product(["tests/core/counting.c"], [*SHARED, "-ldl"]),
    "failing_reads.so": Product(["tests/daemon/failing_reads.c"], SHARED),
    "harness.so": Product(["cext/udp.c", "tests/net/harness.c", "tests/net/inject.c"], SHARED),
    "kill_at.so": Product(["tests/hostile/kill_at.c"], [*SHARED, "-ldl", "-Wno-pedantic"]),
    "link": Product(["tests/support/lab/link.c"], ["-O2"]),
    "planted.so": Product(["tests/support/servers/planted.c"], [*SHARED, "-O0", "-fno-builtin"]),
    "skew.so": Product(["tests/support/lab/skew.c"], SHARED),
    "syncs.so": Product(["tests/promises/syncs.c"], SHARED),
    # In position-independent code, a constant table of pointers would count as writable data.
    **{f"{name}.o": Product([f"cext/{name}.c"], ["-O2", "-fno-pic", "-c"]) for name in CEXT},
}
SANITIZED = {
    "mailbox_stress": Product(["tests/net/mailbox_stress.c"], [*SANITIZE, "-pthread"]),
    "quic_pair": Product(
        [*_find("srpnode/quic/*.c"), "tests/quic/pair.c"],
        [*SANITIZE, "-O0", *_quic_options()],
        _sanitized("wire", "digest"),
    ),
    "send_property": Product(["tests/net/send_property.c"], SANITIZE, _sanitized("udp")),
    **{
        f"fuzz_{target}": Product(
            [f"fuzz/fuzz_{target}.c"],
            [*SANITIZE, "-lssl", "-lcrypto", "-lusrsctp"],
            _sanitized("replay", *needs),
        )
        for target, needs in FUZZERS.items()
    },
}
SANITIZED_OBJECTS = {
    f"{Path(source).stem}.asan.o": Product([source], [*SANITIZE, "-c"])
    for source in [*_find("cext/*.c"), *_find("srpnode/gateway/*.c"), "fuzz/replay.c"]
}
PRODUCTS = PLAIN | SANITIZED | SANITIZED_OBJECTS
# What a source may include. fuzz_relay.c includes C files of the gateway.
INCLUDED = [
    *(path for folder in [*FOLDERS, ROOT / "fuzz"] for path in folder.glob("*.h")),
    *ROOT.glob("tests/**/*.h"),
    *ROOT.glob("srpnode/gateway/*.c"),
]


def compile_with(arguments: Sequence[str], output: Path) -> None:
    """Runs the compiler with warnings as errors."""
    done = subprocess.run(
        ["cc", *WARNINGS, *(f"-I{folder}" for folder in FOLDERS), *arguments, "-o", str(output)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


def built(name: str) -> Path:
    """Returns the path of a product that is up to date."""
    product = PRODUCTS[name]
    files = [*(ROOT / source for source in product.sources), *map(built, product.objects)]
    changed_s = max(path.stat().st_mtime for path in [*files, *INCLUDED, Path(__file__)])
    output = OUTPUT / name
    OUTPUT.mkdir(parents=True, exist_ok=True)
    with (OUTPUT / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not output.exists() or output.stat().st_mtime < changed_s:
            unfinished = OUTPUT / f"{name}.unfinished"
            compile_with([*map(str, files), *product.options], unfinished)
            unfinished.replace(output)
    return output


def write_inputs(path: Path, inputs: Iterable[bytes]) -> int:
    """Writes a file for `replay`: of each input its length, four bytes big-endian, then itself.

    Returns how many.
    """
    count = 0
    with path.open("wb") as file:
        for data in inputs:
            file.write(struct.pack(">I", len(data)) + data)
            count += 1
    return count


def replay(target: str, inputs: Path) -> int:
    """Runs fuzz/fuzz_TARGET.c over all inputs under ASan and UBSan. Returns how many ran."""
    command = [built(f"fuzz_{target}"), inputs]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == 0, done.stderr[-4000:]
    return int(done.stdout)


if __name__ == "__main__":
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        list(pool.map(built, PLAIN if "--plain" in sys.argv else SANITIZED | PLAIN))
