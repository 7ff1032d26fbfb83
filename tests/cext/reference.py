"""The reference decoder in a Node child process, for datagrams and sealed messages."""

import json
import struct
import subprocess
from pathlib import Path
from typing import Any, Self

from tools.node import node, reference_dir

COMMAND = 0xFFFFFFFF
# The child answers a batch at once: a batch and its answers must not fill both pipes.
BATCH = 500


class Reference:
    """A running child; use it in a with statement."""

    def __init__(self) -> None:
        reference_dir()
        self._child = subprocess.Popen(
            [node(), str(Path(__file__).with_name("reference.mjs"))],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the child: it stops at the end of its input."""
        assert self._child.stdin is not None
        assert self._child.stdout is not None
        self._child.stdin.close()
        self._child.stdout.close()
        try:
            self._child.wait(10)
        except subprocess.TimeoutExpired:
            self._child.kill()
            self._child.wait()

    def _answer(self) -> Any:
        assert self._child.stdout is not None
        line = self._child.stdout.readline()
        if not line:
            raise RuntimeError("the reference decoder died")
        return json.loads(line)

    def _send(self, data: bytes) -> None:
        assert self._child.stdin is not None
        self._child.stdin.write(data)
        self._child.stdin.flush()

    def decode(self, datagrams: list[bytes]) -> list[dict[str, Any] | None]:
        """What the reference reads in each datagram; None when it refuses the datagram.

        Version, numbers, and byte fields in hex. If the message was read as a JSON object or list,
        `json` maps each key to (type, value).
        """
        answers = []
        for at in range(0, len(datagrams), BATCH):
            batch = datagrams[at : at + BATCH]
            self._send(
                struct.pack(">I", len(batch))
                + b"".join(struct.pack(">I", len(data)) + data for data in batch)
            )
            answers += [self._answer() for _ in batch]
        return answers

    def open(self, sealed: bytes, shared_key: bytes) -> bytes | None:
        """Opens a sealed message with the key pair of a shared key; None when it does not open."""
        text = json.dumps({"open": sealed.hex(), "key": shared_key.hex()}).encode()
        self._send(struct.pack(">II", COMMAND, len(text)) + text)
        answer = self._answer()
        return None if answer is None else bytes.fromhex(answer)
