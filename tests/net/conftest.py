"""The C library of these tests."""

from __future__ import annotations

import ctypes
from collections.abc import Iterator

import pytest

from tests.support.base.c_files import built


@pytest.fixture(scope="session")
def library() -> ctypes.CDLL:
    """cext/udp.c with tests/net/harness.c and inject.c."""
    lib = ctypes.CDLL(str(built("harness.so")))
    lib.harness_new.restype = ctypes.c_void_p
    lib.harness_count.restype = ctypes.c_uint64
    lib.srp_udp_count_name.restype = ctypes.c_char_p
    lib.harness_drops.restype = ctypes.c_uint32
    lib.srp_udp_is_filtered.restype = lib.srp_udp_has_room.restype = ctypes.c_bool
    return lib


@pytest.fixture
def inject(library: ctypes.CDLL) -> Iterator[ctypes.CDLL]:
    """The library, with all injected faults ended before and after."""
    library.inject_reset()
    yield library
    library.inject_reset()
