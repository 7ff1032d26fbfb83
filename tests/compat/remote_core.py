"""Runs cores for another process, so that two releases can meet in virtual time.

As a program, it serves the calls of `RemoteCores` with the srpnode that it finds.
"""

import pickle
import subprocess
import sys
from functools import partial

from srpnode.core.node import Node
from srpnode.net.stepper import Stepper


class RemoteCores:
    def __init__(self, python):
        pipe = subprocess.PIPE
        self._process = subprocess.Popen([*python, __file__], stdin=pipe, stdout=pipe)

    def close(self):
        self._process.communicate()

    def make_core(self, **settings):
        """Returns stand-ins for a Node and its Stepper."""
        first = self.call(None, "", settings)
        return Proxy(self, first), Proxy(self, first + 1)

    def call(self, target, name, *arguments):
        pickle.dump((target, name, arguments), self._process.stdin)
        self._process.stdin.flush()
        result, changed = pickle.load(self._process.stdout)
        for ours, theirs in zip(arguments, changed, strict=True):
            if isinstance(ours, bytearray):
                ours[:] = theirs
        return result


class Proxy:
    def __init__(self, cores, target):
        self._cores, self._target = cores, target

    def __getattr__(self, name):
        return partial(self._cores.call, self._target, name)


def serve():
    targets = []
    while sys.stdin.buffer.peek(1):
        target, name, arguments = pickle.load(sys.stdin.buffer)
        if target is None:
            result = len(targets)
            core = Node(**arguments[0])
            targets += core, Stepper(core)
        else:
            result = getattr(targets[target], name)(*arguments)
        pickle.dump((result, arguments), sys.stdout.buffer)
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    serve()
