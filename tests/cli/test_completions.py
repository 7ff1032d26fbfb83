"""Real shells complete the commands, options and files of srpnode."""

import os
import pty
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.base import needs
from tests.support.servers.node import DEADLINE_S

pytestmark = pytest.mark.full

ROOT = Path(__file__).parents[2]
SHELLS = {
    "bash": (["bash", "--norc"], "source {}/srpnode\n"),
    "zsh": (["zsh", "-f"], "fpath=({} $fpath); autoload -Uz compinit; compinit -u -D\n"),
    "fish": (["fish", "--no-config"], "source {}/srpnode.fish\n"),
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The files that the package installs."""
    made = tmp_path_factory.mktemp("completions")
    writer = ROOT / "packaging/completions.py"
    subprocess.run([sys.executable, writer, made], check=True, timeout=DEADLINE_S)
    return made


@pytest.mark.parametrize("shell", [pytest.param(s, marks=needs.program(s)) for s in SHELLS])
@pytest.mark.parametrize(
    ("keys", "completed"),
    [
        ("srpnode unbl\t", "srpnode unblock "),
        ("srpnode top --fr\t", "srpnode top --frames "),
        ("srpnode check -c /etc/hostn\t", "srpnode check -c /etc/hostname "),
    ],
)
def test_tab_completes_commands_and_options(
    folder: Path, shell: str, keys: str, completed: str
) -> None:
    words, start = SHELLS[shell]
    pid, terminal = pty.fork()
    if pid == 0:
        os.execvpe(words[0], words, {**os.environ, "TERM": "dumb"})
    shown = os.read(terminal, 4096)  # the prompt
    os.write(terminal, (start.format(folder) + keys).encode())
    while completed not in shown.decode(errors="replace"):  # pytest ends a test that hangs
        shown += os.read(terminal, 4096)
    os.close(terminal)
    os.waitpid(pid, 0)
