"""Tests of the core. `from tests.core import inside` compiles that extension if it is stale."""

import importlib


def __getattr__(name):
    if name != "inside":
        raise AttributeError(name)
    importlib.import_module("tests.core.build").ensure()
    return importlib.import_module("tests.core.inside")
