"""Each C file compiles alone without warnings, at any level of optimisation.

It calls nothing outside and has no variables that live on.
"""

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.base.c_files import CEXT, ROOT, built, compile_with

pytestmark = pytest.mark.full

PURE = [name for name in CEXT if name != "udp"]  # it makes system calls
# Functions that these files may call.
ALLOWED = re.compile(
    r"srp_\w+|mem(chr|cpy|move|set|cmp)|SHA(1|256)_(Init|Update|Final)|__stack_chk_fail|_GLOBAL_OFFSET_TABLE_|__cpu_model"
)


@pytest.mark.long  # the gates compile each file with -O1 and -O2
@pytest.mark.parametrize("name", CEXT)
@pytest.mark.parametrize("level", ["-O0", "-O3"])
def test_compiles_without_warnings(name: str, level: str, tmp_path: Path) -> None:
    compile_with([level, "-c", str(ROOT / "cext" / f"{name}.c")], tmp_path / "object")


@pytest.mark.parametrize("name", PURE)
def test_asks_nobody_and_keeps_nothing(name: str) -> None:
    table = subprocess.check_output(["nm", built(f"{name}.o")], text=True)
    symbols = [line.split()[-2:] for line in table.splitlines()]
    assert any(kind == "T" for kind, _ in symbols)
    for kind, symbol in symbols:
        assert kind not in "BbDdCGgSs", f"{symbol}: a variable that lives on"
        assert kind != "U" or ALLOWED.fullmatch(symbol), f"{symbol}: not asked for"
