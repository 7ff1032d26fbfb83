"""The compiled core in the process of a test. Importing `inside` compiles it if it is stale."""

import importlib


def __getattr__(name):
    if name != "inside":
        raise AttributeError(name)
    importlib.import_module("tests.support.core.build").ensure()
    return importlib.import_module("tests.support.core.inside")
