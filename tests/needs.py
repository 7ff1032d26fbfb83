"""Marks for tests that an ordinary user may be unable to run."""

import os
import shutil

import pytest


def root(purpose):
    return pytest.mark.skipif(os.geteuid() != 0, reason=f"{purpose} needs root")


def program(name):
    return pytest.mark.skipif(not shutil.which(name), reason=f"{name} is missing: make test-tools")
