"""Builds the compiled parts: one extension for each module below.

Each consists of its .pyx and the C files that it names.

SRPNODE_STRICT=1    warnings of Cython and of the C compiler are errors (what the tests build with)
SRPNODE_QUICK=1     less optimisation and no debug information, for a build in half the time
SRPNODE_SANITIZE=1  AddressSanitizer and UndefinedBehaviorSanitizer
SRPNODE_ANNOTATE=1  Cython writes its annotated HTML beside the generated C
SRPNODE_WEB=1       also the gateway for browsers, which needs libusrsctp-dev
SRPNODE_WINDOWS=DIR cross-compiles for Windows, with the Python and OpenSSL in DIR

For systems other than Linux, it builds only the client's extensions.
Byte streams need GnuTLS and ngtcp2: the library that packaging/build-ngtcp2 put into build/ngtcp2,
else the system's. Without either they are left out, which SRPNODE_STRICT makes an error.
"""

import copy
import gc
import multiprocessing
import os
import shutil
import subprocess
import sys
from pathlib import Path

if sys.platform == "win32":
    sys.exit(
        "srpnode cannot be compiled on Windows: install the wheel that `make windows-wheel` "
        "builds on Debian, as docs/reference/platforms.md describes."
    )

from Cython.Build import cythonize
from Cython.Compiler import Errors, Lexicon
from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py

sys.path.insert(0, str(Path(__file__).parent))
from cext import windows
from cext.declare import declare_counters, declare_headers
from cext.dependencies import find_sources
from srpnode.config.keys import keys
from srpnode.config.schema import Limits

CODEC = ["wire", "json", "message", "digest"]
CORE = Path("srpnode/core")
GENERATED = Path("build/cython")
WINDOWS = os.environ.get("SRPNODE_WINDOWS", "")
FOR_LINUX = sys.platform == "linux" and not WINDOWS
JOBS = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1

# module -> C files of cext/ that it links
CLIENT_MODULES: dict[str, list[str]] = {
    "srpnode.core.codec": CODEC,
    "srpnode.core.node": [*CODEC, "peers", "store"],
    "srpnode.peer.frames": ["wire", "digest"],
    "srpnode.net.stepper": [],
}
LINUX_MODULES: dict[str, list[str]] = {
    "srpnode.archive.pages": ["wire", "digest"],
    "srpnode.sim.queue": [],
    "srpnode.sim.nat": [],
    "srpnode.sim.packets": [],
    "srpnode.sim.world": ["wire", "digest"],
    "srpnode.net.driver": ["udp"],
    "srpnode.net.filter": [],
    "srpnode.net.loop": ["udp"],
    "srpnode.service.frames": [],
}

WEB = Path("srpnode/gateway")
QUIC = Path("srpnode/quic")
PROCESS = Path("srpnode/process")
OWN_NGTCP2 = Path("build/ngtcp2/libngtcp2.a")
SYSTEM_NGTCP2 = ["libngtcp2_crypto_gnutls >= 1.11", "libngtcp2 >= 1.11", "gnutls"]
# These versions end a connection when 1000 frames await retransmission, as after a short outage.
FRAGILE_NGTCP2 = tuple(f"1.{minor}." for minor in range(14, 20))


def write_if_new(path: Path, text: str) -> None:
    if not path.exists() or path.read_text() != text:
        path.write_text(text)


def declare_limits() -> None:
    """Writes limits.pxd and limits.pxi from the schema of [limits], which alone names them."""
    fields, readers, defaults = "", "", {}
    for entry, known in keys(Limits):
        if not known.core:
            continue
        low = 1 if known.restart else int(known.low or 0)
        value = f'read_limit("{entry.name}", given, {low}, {int(known.high or 1)})'
        period_ns = {"minute": 60_000_000_000, "second": 1_000_000_000}.get(
            entry.name.rpartition("_per_")[2]
        )
        is_rate = "_per_" in entry.name and period_ns is not None
        fields += f"    {'Rate' if is_rate else 'uint64_t'} {entry.name}\n"
        readers += (
            f"    l.{entry.name} = {f'srp.rate_of({value}, {period_ns})' if is_rate else value}\n"
        )
        defaults[entry.name] = int(entry.default)
    origin = "# Written by setup.py from srpnode/config/schema.py.\n"
    declaration = f"""{origin}from libc.stdint cimport uint64_t

from srpnode.core.srp cimport Rate

ctypedef struct Limits:
{fields}"""
    reader = f"""{origin}LIMIT_DEFAULTS = {defaults}


cdef uint64_t read_limit(str name, dict given, low, high) except? 0:
    value = int(given.get(name, LIMIT_DEFAULTS[name]))
    check_range(name, value, low, high)
    return value


cdef int read_limits(Limits *l, dict given) except -1:
    unknown = set(given) - set(LIMIT_DEFAULTS)
    if unknown:
        raise TypeError(f"unknown limit: {{min(unknown)}}")
{readers}    return 0
"""
    write_if_new(CORE / "limits.pxd", declaration)
    write_if_new(CORE / "limits.pxi", reader)


PYTHON_ABI = (3, 11)  # the stable ABI of this version: one build serves it and all later ones
STRICT = os.environ.get("SRPNODE_STRICT") == "1"
QUICK = os.environ.get("SRPNODE_QUICK") == "1"
SANITIZE = os.environ.get("SRPNODE_SANITIZE") == "1"
ANNOTATE = os.environ.get("SRPNODE_ANNOTATE") == "1"
WITH_WEB = os.environ.get("SRPNODE_WEB") == "1"

cflags = [
    "-std=gnu11",
    "-O2",
    "-fno-strict-aliasing",
    "-fvisibility=hidden",
    "-Wall",
    "-Wextra",
]
# What Cython's own boilerplate cannot avoid; `make lint` checks the C files without these.
cflags += ["-Wno-unused-function", "-Wno-unused-parameter", "-Wno-cast-function-type"]
cflags += ["-Wno-missing-field-initializers", "-Wno-sign-compare"]
ldflags = []
if QUICK:
    cflags += ["-O1", "-g0"]
if STRICT:
    cflags.append("-Werror")
    Errors.warning_errors = True
if SANITIZE:
    ldflags = ["-fsanitize=address,undefined"]
    cflags += [*ldflags, "-fno-omit-frame-pointer", "-fno-sanitize-recover=undefined"]


def find_openssl() -> Path | None:
    """The folder of Homebrew's or MacPorts' OpenSSL, where the compiler does not look by itself."""
    folders = map(Path, ("/opt/homebrew/opt/openssl@3", "/usr/local/opt/openssl@3", "/opt/local"))
    return next((each for each in folders if (each / "include/openssl").is_dir()), None)


if sys.platform == "darwin" and (openssl := find_openssl()):
    cflags.append(f"-I{openssl}/include")
    ldflags.append(f"-L{openssl}/lib")


def extension(module: str, c_files: list[str]) -> Extension:
    pyx = module.replace(".", "/") + ".pyx"
    return Extension(
        module,
        [pyx, *(f"cext/{name}.c" for name in c_files)],
        include_dirs=["cext"],
        depends=[str(path) for path in sorted(Path("cext").glob("*.h"))],
        libraries=["crypto"] if "digest" in c_files else [],
        extra_compile_args=cflags,
        extra_link_args=ldflags,
        define_macros=[("Py_LIMITED_API", "0x{:02x}{:02x}0000".format(*PYTHON_ABI))],
        py_limited_api=True,
    )


def add_folder(made: Extension, folder: Path) -> Extension:
    """Adds all C files of a folder."""
    made.sources += [str(path) for path in sorted(folder.glob("*.c"))]
    made.include_dirs.append(str(folder))
    made.depends += [str(path) for path in sorted(folder.glob("*.h"))]
    made.define_macros.append(("_GNU_SOURCE", "1"))
    return made


def gateway() -> Extension:
    """The gateway for browsers, with OpenSSL and usrsctp."""
    made = add_folder(extension("srpnode.gateway.gateway", CODEC), WEB)
    made.libraries += ["ssl", "usrsctp"]
    return made


def ask_pkg_config(option: str) -> list[str]:
    return subprocess.check_output(["pkg-config", option, *SYSTEM_NGTCP2], text=True).split()


def quic() -> list[Extension]:
    """The extension for byte streams, if its libraries are there."""
    made = add_folder(extension("srpnode.quic.engine", ["wire", "digest"]), QUIC)
    if OWN_NGTCP2.exists():
        made.include_dirs.append(str(OWN_NGTCP2.with_name("include")))
        made.extra_objects.append(str(OWN_NGTCP2))
        made.depends.append(str(OWN_NGTCP2))
        made.libraries.append("gnutls")
        return [made]
    try:
        if ask_pkg_config("--modversion")[0].startswith(FRAGILE_NGTCP2):
            raise OSError
        made.extra_compile_args = cflags + ask_pkg_config("--cflags")
        made.extra_link_args = ldflags + ask_pkg_config("--libs")
    except (OSError, subprocess.CalledProcessError):
        if STRICT:
            sys.exit("ngtcp2 is missing: `make build` compiles it")
        print("QUIC is left out: it needs ngtcp2 1.11 to 1.13, or 1.20 or later", file=sys.stderr)
        return []
    return [made]


class ParallelBuild(build_ext):
    """Compiles the extensions side by side."""

    def get_ext_filename(self, fullname: str) -> str:
        # Python 3.15 would add the platform to the suffix, which older versions cannot import.
        return fullname.replace(".", "/") + ".abi3.so"

    def build_extensions(self) -> None:
        self.parallel = self.parallel or JOBS
        super().build_extensions()

    def build_extension(self, ext: Extension) -> None:
        # Extensions share C files, so each needs its own folder for object files.
        own = copy.copy(self)
        own.build_temp = str(Path(self.build_temp, ext.name))
        build_ext.build_extension(own, ext)


class WindowsBuild(ParallelBuild):
    """Cross-compiles the extensions."""

    def get_ext_filename(self, fullname: str) -> str:
        return fullname.replace(".", "/") + ".pyd"

    def build_extension(self, ext: Extension) -> None:
        target = Path(self.get_ext_fullpath(ext.name))
        windows.compile_extension(ext, Path(WINDOWS), target, Path(self.build_temp, ext.name))


class BuildWithPages(build_py):
    """Adds the demo's configuration, and srpnode.js with its pages if `make web` has built them."""

    def run(self) -> None:
        super().run()
        if not self.editable_mode:
            shutil.copyfile("examples/node.toml", Path(self.build_lib, "srpnode/config/node.toml"))
        if FOR_LINUX and Path("web/dist/srpnode.js").exists():
            target = Path(self.build_lib, "srpnode/service")
            for path in (*Path("web/dist").iterdir(), *Path("web/examples").rglob("*")):
                if path.suffix in (".html", ".js", ".css", ".json", ".svg", ".br", ".tgz"):
                    (target / path).parent.mkdir(parents=True, exist_ok=True)
                    shutil.copyfile(path, target / path)


def delete_stale_c(pyx: Path) -> None:
    """Deletes the generated C of a module if one of its sources is newer."""
    generated = GENERATED / pyx.with_suffix(".c")
    newest = max(path.stat().st_mtime for path in find_sources(pyx))
    if generated.exists() and generated.stat().st_mtime < newest:
        generated.unlink()


def extensions() -> list[Extension]:
    wanted = [extension(module, c_files) for module, c_files in CLIENT_MODULES.items()]
    if FOR_LINUX:
        wanted += [extension(module, c_files) for module, c_files in LINUX_MODULES.items()]
        wanted += [add_folder(extension("srpnode.process.crash", []), PROCESS)]
        wanted += [gateway()] if WITH_WEB else []
        wanted += quic()
    for each in wanted:
        delete_stale_c(Path(each.sources[0]))
    # By default, a third of Cython's time goes to garbage collection. The older generations
    # must still be collected soon, or the garbage of earlier modules would stay.
    gc.set_threshold(200_000, 1, 1)
    # Our names are ASCII. Cython's tables for all of Unicode would take 160 MB in each worker.
    Lexicon.unicode_start_ch_range, Lexicon.unicode_continuation_ch_range = "AZaz", "09"
    gc.freeze()  # otherwise the collector of each worker copies this process's memory
    may_fork = sys.platform == "linux"
    if may_fork:  # workers that are not forked would run this script again
        multiprocessing.set_start_method("fork", force=True)
    return cythonize(
        wanted,
        nthreads=JOBS if may_fork else 0,
        build_dir=str(GENERATED),
        annotate=ANNOTATE,
        emit_linenums=True,  # the debug information names lines of the .pyx and .pxd files
        compiler_directives={
            "language_level": "3",
            "boundscheck": False,
            "wraparound": False,
            "cdivision": True,
            "initializedcheck": False,
            "embedsignature": True,
        },
    )


write_if_new(CORE / "srp.pxd", declare_headers())
write_if_new(CORE / "counters.pxd", declare_counters())
declare_limits()
setup(
    # pyproject.toml has no syntax for these that suits both Debian 12's setuptools and the newest.
    license="Apache-2.0",
    license_files=["LICENSE", "packaging/debian/copyright"],  # the second covers ngtcp2
    ext_modules=[] if "sdist" in sys.argv else extensions(),
    cmdclass={"build_ext": WindowsBuild if WINDOWS else ParallelBuild, "build_py": BuildWithPages},
    options={"bdist_wheel": {"py_limited_api": "cp{}{}".format(*PYTHON_ABI)}},
)
