"""Runs the core of a release for test_linked.py, with pickled calls on stdin and stdout."""

import pickle
import sys

from srpnode.core.node import Node
from srpnode.net.stepper import Stepper

if __name__ == "__main__":
    stepper = Stepper(Node(**pickle.load(sys.stdin.buffer)))
    while sys.stdin.buffer.peek():
        name, arguments = pickle.load(sys.stdin.buffer)
        result = getattr(stepper, name)(*arguments)
        pickle.dump((result, arguments), sys.stdout.buffer)
        sys.stdout.flush()
