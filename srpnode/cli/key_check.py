"""Tells `check` and `doctor` whether the next start would leave keys or the certificate behind."""

import copy

from srpnode.config import locations, schema
from srpnode.config.load import Loaded
from srpnode.daemon.commands import control
from srpnode.daemon.state import moved_keys
from srpnode.errors import OperatorError
from srpnode.process import certificate

ANSWER_S = 2.0


def find_warnings(loaded: Loaded) -> list[str]:
    """Warns of a change of state_dir or web.state_dir."""
    with_gateway = copy.deepcopy(loaded)  # `run --web` may have other default paths
    locations.follow_with_gateway(with_gateway.config)
    return _check_keys(loaded) + certificate.find_warnings(with_gateway)


def _check_keys(loaded: Loaded) -> list[str]:
    """Asks the running node only if a key is missing."""
    if not loaded.files or not moved_keys.list_missing(loaded.config):
        return []
    return moved_keys.find_warnings(loaded, _ask_state_dir(loaded))


def _ask_state_dir(loaded: Loaded) -> str:
    """The state_dir of the node that runs with this configuration, or ""."""
    has_default_socket = loaded.config.control.socket == schema.DEFAULT_SOCKET
    if has_default_socket and not locations.is_default(loaded.files[0]):
        return ""  # the node at that socket is another instance
    try:
        status = control.ask_status(loaded.config, ANSWER_S)
        return str(status["processes"]["node"]["settings"]["state_dir"])
    except (OperatorError, KeyError):  # an early release does not report its settings
        return ""
