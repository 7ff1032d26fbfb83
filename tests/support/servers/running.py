"""Commands that keep running while a test watches their output."""

import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from tests.support.base.waiting import DEADLINE_S, eventually

SRPNODE = str(Path(sys.executable).with_name("srpnode"))

wait_for = partial(eventually, nap_s=0.02)


def partial_bytes(folder):
    """What an unfinished `srpnode receive` has stored."""
    try:
        files = folder.glob(".srpnode-partial*/**/*")
        return sum(path.stat().st_size for path in files if path.is_file())
    except FileNotFoundError:  # a new attempt is moving them
        return 0


class Running(subprocess.Popen):
    """A process that is killed at the end of its block."""

    def __init__(self, *command, **more):
        self._log = tempfile.NamedTemporaryFile()  # noqa: SIM115
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": self._log}
        super().__init__([str(word) for word in command], **pipes | more)

    def __exit__(self, *raised):
        self.kill()
        print(self.args, self.log)  # pytest shows it if the test fails
        self._log.close()
        super().__exit__(*raised)

    @property
    def log(self):
        return Path(self._log.name).read_text()

    def line(self):
        line = self.stdout.readline().decode()
        assert line, self.log
        return line.strip()

    def finish(self, data=b""):
        """Returns the exit status. The rest of standard output is then in `output`."""
        self.output, _ = self.communicate(data, DEADLINE_S)
        assert "Traceback" not in self.log
        return self.returncode
