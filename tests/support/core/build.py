"""Builds `inside`, the view into a Node, when it is stale: python -m tests.support.core.build"""

from __future__ import annotations

import fcntl
import gc
import importlib
import os
import subprocess
import sys
from pathlib import Path

from cext.dependencies import find_sources

ROOT = Path(__file__).parents[3]
HERE = Path(__file__).parent
BUILT = HERE / "inside.abi3.so"  # every supported Python imports this name


def inputs() -> list[Path]:
    """What the extension is made of. The layout of a Node's state is compiled into it."""
    return [
        *find_sources(HERE / "inside.pyx", ROOT),
        HERE / "steps.h",
        HERE / "build.py",
        *(ROOT / "fuzz").glob("*.h"),
        *(ROOT / "cext").glob("*.[ch]"),
    ]


def stale() -> bool:
    """Whether it is missing, older than its sources, or built with other sanitizers."""
    stamp = HERE / "inside.built"
    if (
        not BUILT.exists()
        or not stamp.exists()
        or stamp.read_text() != os.environ.get("SRPNODE_SANITIZE", "0")
    ):
        return True
    return BUILT.stat().st_mtime < max(path.stat().st_mtime for path in inputs())


def ensure() -> None:
    """Builds it if it is stale. Raises CalledProcessError."""
    with (HERE / "inside.pyx").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # parallel test workers all import it
        if not stale():
            return
        environment = {**os.environ, "ASAN_OPTIONS": "detect_leaks=0"}
        environment.pop("LD_PRELOAD", None)
        subprocess.run(
            [sys.executable, "-m", "tests.support.core.build"],
            cwd=ROOT,
            env=environment,
            check=True,
        )


def build() -> None:
    """Compiles it beside its source."""
    from setuptools import Extension
    from setuptools.dist import Distribution

    sanitize = os.environ.get("SRPNODE_SANITIZE") == "1"
    flags = ["-fsanitize=address,undefined", "-fno-sanitize-recover=undefined"] if sanitize else []
    cythonize = importlib.import_module("Cython.Build").cythonize
    gc.set_threshold(200_000)  # as in setup.py
    os.chdir(ROOT)
    for old in HERE.glob("inside.*.so"):
        old.unlink()
    extension = Extension(
        "tests.support.core.inside",
        [
            "tests/support/core/inside.pyx",
            *(f"cext/{name}.c" for name in ("wire", "json", "message", "digest", "peers", "store")),
        ],
        include_dirs=["cext", "fuzz", "tests/support/core"],
        libraries=["crypto"],
        define_macros=[("Py_LIMITED_API", "0x030b0000")],  # as the core: it derives from its class
        extra_compile_args=["-std=gnu11", "-O1", "-g1", "-w", "-fvisibility=hidden", *flags],
        extra_link_args=flags,
    )
    distribution = Distribution(
        {
            "ext_modules": cythonize(
                [extension],
                build_dir="build/tests",
                force=True,
                quiet=True,
                compiler_directives={"language_level": "3", "cdivision": True},
            )
        }
    )
    command = distribution.get_command_obj("build_ext")
    assert command is not None
    for name, value in {"inplace": True, "build_temp": "build/tests", "force": True}.items():
        setattr(command, name, value)
    command.ensure_finalized()
    command.run()
    Path(command.get_ext_fullpath(extension.name)).replace(BUILT)
    (HERE / "inside.built").write_text(os.environ.get("SRPNODE_SANITIZE", "0"))


if __name__ == "__main__":
    build()
