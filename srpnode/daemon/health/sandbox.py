"""Tests files and ports against the user and the sandbox of each service, for `srpnode check`."""

import contextlib
import os
import pwd
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from srpnode import parse
from srpnode.config import secret_files
from srpnode.config.load import Loaded
from srpnode.config.schema import DEFAULT_FILE, Config
from srpnode.daemon.health.conditions import UNSERVED_REMEDY
from srpnode.daemon.state import issuers, server_files

HIDDEN = {"ProtectHome": ("/home", "/root", "/run/user"), "PrivateTmp": ("/tmp", "/var/tmp")}
TIMEOUT_S = 10.0

Properties = dict[str, str]  # of a unit, as `systemctl show` prints them


@dataclass
class Needs:
    """What one service uses besides the configuration files."""

    unit: str  # also the name of its user and group
    directories: dict[str, str]  # to write in, by key
    ports: dict[str, int]  # by key
    secrets: dict[str, str] = field(default_factory=dict)  # and how to make each readable


def find_problems(loaded: Loaded) -> Iterator[str]:
    """Nothing unless this is the configuration of the installed services."""
    for needs, unit in _services(loaded):
        user = unit.get("User") or needs.unit
        for path in (f"{DEFAULT_FILE}.d", *loaded.files, *needs.secrets):
            if _is_hidden(unit, path) and not _is_below(path, [*needs.directories.values()]):
                yield f"{path}:1: file: the sandbox of {needs.unit} hides it; move it to /etc"
            elif os.path.exists(path) and _is_denied(unit, user, "-r", path):
                remedy = needs.secrets.get(path, f"chmod a+rX {path}")
                yield f"{path}:1: file: the user {user} cannot read it; {remedy}"
        yield from _unwritable(needs, unit, user)
        yield from _privileged(needs, unit)


def find_warnings(loaded: Loaded) -> Iterator[str]:
    """What a service lacks, but may get before it starts: a mounted volume, or being enabled."""
    units = {}
    for needs, unit in _services(loaded):
        units[needs.unit] = unit
        for path in _required_paths(needs, unit):
            if _is_missing(path):
                yield f"{needs.unit} cannot start: {path} does not exist; mount or create it"
    is_installed = units.get("srpnode", {}).get("LoadState") == "loaded"
    has_history = any(each.history != "off" for each in loaded.config.application)
    if is_installed and has_history and "srpnode-http" not in units:
        yield f"history: nothing is stored without the HTTP service; {UNSERVED_REMEDY}"


def _services(loaded: Loaded) -> Iterator[tuple[Needs, Properties]]:
    """The node, and each part that is enabled or running."""
    if loaded.files[:1] != (DEFAULT_FILE,):
        return
    # Without the unit, as in a container, the node may run as any user, who then owns state_dir.
    owns_state = _show("srpnode").get("LoadState") == "loaded"
    for needs in _needs(loaded.config, owns_state):
        unit = _show(needs.unit)
        is_in_use = unit.get("UnitFileState") == "enabled" or unit.get("MainPID", "0") != "0"
        if is_in_use or needs.unit == "srpnode":
            yield needs, unit


def _required_paths(needs: Needs, unit: Properties) -> Iterator[str]:
    """The paths that neither systemd nor the service creates."""
    for setting in ("ReadWritePaths", "ReadOnlyPaths", "BindPaths", "BindReadOnlyPaths"):
        for entry in unit.get(setting, "").split():
            path = entry.partition(":")[0].lstrip("-+")
            if not entry.startswith("-") or _is_any_below(needs, path):
                yield path
    yield from filter(os.path.islink, needs.directories.values())


def _is_any_below(needs: Needs, path: str) -> bool:
    return any(_is_below(directory, [path]) for directory in needs.directories.values())


def _is_missing(path: str) -> bool:
    """A path that only this user cannot see is not missing."""
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def _needs(config: Config, owns_state: bool) -> Iterator[Needs]:
    web = config.web
    http = config.http
    ports = {f"listen.{at.name}.port": at.port for at in config.listen}
    ports |= {f"listen.{at.name}.probe_port": at.probe_port for at in config.listen}
    ports["metrics.listen"] = _port_of(config.metrics.listen)
    paths = {"state_dir": config.state_dir, "control.socket": _parent(config.control.socket)}
    secrets = {
        at: secret_files.hand_over(at) for at in issuers.generated_files(config) if owns_state
    }
    secrets |= {at: secret_files.hand_over(at, "srpnode") for at in issuers.named_files(config)}
    yield Needs("srpnode", paths, ports, secrets)
    paths = {"web.state_dir": web.state_dir, "web.status_file": _parent(web.status_file)}
    yield Needs("srpnode-web", paths, {"web.port": web.port})
    if http.listen:
        paths = {"http.state_dir": http.state_dir, "http.status_file": _parent(http.status_file)}
        ports = {"http.listen": _port_of(http.listen)}
        files = server_files.nats_files(config).values()
        secrets = {at: secret_files.hand_over(at, "srpnode-http") for at in files}
        yield Needs("srpnode-http", paths, ports, secrets)


def _parent(path: str) -> str:
    return os.path.dirname(path) or "."


def _port_of(endpoint: str) -> int:
    return (parse.endpoint(endpoint)[1] or 0) if endpoint else 0


def _show(unit: str) -> Properties:
    """Includes the operator's overrides. Empty without systemd."""
    try:
        command = ["systemctl", "show", f"{unit}.service"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired):
        return {}
    return dict(line.partition("=")[::2] for line in done.stdout.splitlines())


def _is_below(path: str, directories: list[str] | tuple[str, ...]) -> bool:
    return any(
        Path(os.path.realpath(path)).is_relative_to(os.path.realpath(at)) for at in directories
    )


def _has_own_mounts(unit: Properties) -> bool:
    return bool(unit.get("BindPaths") or unit.get("BindReadOnlyPaths"))


def _is_hidden(unit: Properties, path: str) -> bool:
    hidden = [at for name, paths in HIDDEN.items() if unit.get(name) == "yes" for at in paths]
    return _is_below(path, hidden) and not _has_own_mounts(unit)


def _is_denied(unit: Properties, user: str, test: str, path: str) -> bool:
    """Only root can find out."""
    # A container may forbid changing the user.
    with contextlib.suppress(KeyError, OSError, ValueError):
        entry = pwd.getpwnam(user)
        groups: list[int | str] = [
            *os.getgrouplist(user, entry.pw_gid),
            *unit.get("SupplementaryGroups", "").split(),
        ]
        command = ["test", test, path]
        status = subprocess.call(command, user=user, group=entry.pw_gid, extra_groups=groups)
        return status != 0
    return False


def _unwritable(needs: Needs, unit: Properties, user: str) -> Iterator[str]:
    if unit.get("ProtectSystem") != "strict" or _has_own_mounts(unit):
        return
    own = [f"/var/lib/{name}" for name in unit.get("StateDirectory", "").split()]
    own += [f"/run/{name}" for name in unit.get("RuntimeDirectory", "").split()]
    writable = [path.lstrip("-+") for path in unit.get("ReadWritePaths", "").split()]
    for key, path in needs.directories.items():
        if _is_below(path, [*own, "/dev/shm", *HIDDEN["PrivateTmp"]]):
            continue
        if not _is_below(path, writable):
            remedy = f"add ReadWritePaths={path} with `systemctl edit {needs.unit}`"
            yield f"{key}: the sandbox forbids writing to {path}; {remedy}"
        elif os.path.exists(path) and _is_denied(unit, user, "-w", path):
            yield f"{key}: the user {user} cannot write to {path}; chown {user} {path}"


def _privileged(needs: Needs, unit: Properties) -> Iterator[str]:
    if not unit.get("User") or "cap_net_bind_service" in unit.get("AmbientCapabilities", ""):
        return
    with contextlib.suppress(OSError, ValueError):
        lowest = int(Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").read_text())
        for key, port in needs.ports.items():
            if 0 < port < lowest:
                remedy = f"choose one from {lowest}, or grant {needs.unit} CAP_NET_BIND_SERVICE"
                yield f"{key}: port {port} needs privileges; {remedy}"
