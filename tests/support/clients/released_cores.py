"""The last release's node as a server of the model. released_node.py is the other end."""

import json
import subprocess
from typing import Any, Self

from tests.support.base.needs import ROOT
from tests.support.clients.release import RELEASED
from tests.support.lab.model.runner import Cores


class ReleasedCores(Cores):
    def __init__(self) -> None:
        super().__init__({})
        command = [*RELEASED.python, ROOT / "tests/support/lab/model/released_node.py"]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.communicate()

    def start(self, *values: Any) -> None:
        self.step(*values)

    def step(self, *values: Any) -> object:
        print(json.dumps(values), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline())
