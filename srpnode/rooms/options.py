"""The options of join() and connect(), and the settings of the peer that follow from them."""

import os
from collections.abc import Iterable, Mapping
from typing import Any, TypedDict, cast

from srpnode.peer.crypto import Encryption
from srpnode.peer.options import Options, TokenOption, complete
from srpnode.rooms import keys

ServerOption = str | Iterable[str]

LONGEST_TIMEOUT_S = 86_400  # that network() accepts
# The settings of network() that join() has its own argument for.
REPLACED = {"peers": "server", "cluster_id": "application", "state": "state", "token": "token"}


class ClientOptions(TypedDict, total=False):
    """The options of join() and connect().

    state            a folder for the client's identity, queued events and positions
    token            the access token for a private server, or a function that returns a fresh one
    identity_secret  yields the client's ID, so that a user has the same one on each device
    start_offline    True: return at once, as with `state`, even if the server is away or refuses us
    local_first      True: on_value() starts with the version that it had last time; needs `state`
    timeout_s        how long to wait for the server, or for a `state` that is in use: 15 s
    network          further settings for network(); see Options
    """

    state: str | os.PathLike[str] | None
    token: TokenOption
    identity_secret: str | None
    start_offline: bool
    local_first: bool
    timeout_s: float | str | None
    network: Mapping[str, Any] | None


def to_settings(server: ServerOption, application: str, options: ClientOptions) -> Options:
    """Raises TypeError, ValueError."""
    known = ClientOptions.__annotations__
    if "presence" in options:
        raise TypeError("presence is no option: call room.set_presence() after joining")
    if unknown := options.keys() - known.keys():
        raise TypeError(f"unknown option {min(unknown)!r}: use {', '.join(known)}")
    if not isinstance(application, str) or not application.strip():
        raise ValueError(f'application must be a name such as "hello", not {application!r}')
    for name in "start_offline", "local_first":
        if not isinstance(flag := options.get(name, False), bool):
            raise TypeError(f"{name} must be True or False, not {flag!r}")
    if options.get("local_first") and not options.get("state"):
        raise TypeError("local_first keeps its copy in a state: also pass the option `state`")
    further = dict(options.get("network") or {})
    if not server and not further.get("lan"):
        raise ValueError(f'server must be a URL such as "https://node.example.org", not {server!r}')
    if replaced := further.keys() & REPLACED.keys():
        name = min(replaced)
        raise TypeError(f"network has {name!r}: pass it as the argument `{REPLACED[name]}` instead")
    settings = {
        "metered": True,
        **further,
        "cluster_id": Encryption.create_cluster_id(application),
        "peers": server,
        "state": options.get("state"),
        "token": options.get("token"),
    }
    if "timeout_s" in options:
        timeout_s = options["timeout_s"]
        settings["timeout_s"] = LONGEST_TIMEOUT_S if timeout_s is None else timeout_s
    if (secret := options.get("identity_secret")) is not None:
        settings["signing_keys"] = keys.identity_keys(secret)
    return complete(cast(Options, settings))


def check_secrets(secret: str, is_public: bool, options: ClientOptions) -> None:
    """Finds mistakes before a client connects, or a new state saves its identity."""
    shared_key = keys.room_key(secret)
    keys.check_length(secret, is_public)
    if (identity_secret := options.get("identity_secret")) is not None:
        keys.check_apart(shared_key, keys.identity_keys(identity_secret))
