"""Prints this interpreter's path if it can make a venv and compile the node, for the Makefile."""

import sys
import sysconfig
from importlib.util import find_spec
from pathlib import Path

OLDEST = (3, 11)

has_headers = Path(sysconfig.get_path("include"), "Python.h").exists()
has_stable_abi = not sysconfig.get_config_var("Py_GIL_DISABLED")
if sys.version_info >= OLDEST and has_headers and has_stable_abi and find_spec("ensurepip"):
    print(sys.executable)
