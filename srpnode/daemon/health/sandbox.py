"""Tests files and ports against the user and the sandbox of each service, for `srpnode check`."""

import contextlib
import os
import pwd
import shlex
import stat
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from srpnode import parse
from srpnode.config import secret_files
from srpnode.config.load import Loaded, has_history
from srpnode.config.schema import DEFAULT_FILE, Config
from srpnode.daemon.health.conditions import UNSERVED_REMEDY
from srpnode.daemon.state import issuers, server_files
from srpnode.errors import OperatorError
from srpnode.process import state_dir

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
    # By the key of their directory, with the option of `test` for the access that each needs.
    files: dict[str, dict[str, str]] = field(default_factory=dict)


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
        yield from _linked(needs, unit)
        yield from _unwritable(needs, unit)
        yield from _privileged(needs, unit)


def find_warnings(loaded: Loaded) -> Iterator[str]:
    """What a service lacks, but may get before it starts: a mounted volume, or being enabled."""
    units = {}
    for needs, unit in _services(loaded):
        units[needs.unit] = unit
        for path in _required_paths(needs, unit):
            if _is_missing(path):
                yield f"{needs.unit} cannot start: {path} does not exist; mount or create it"
        yield from _failed_mounts(needs, unit)
        for key, path in needs.directories.items():
            if _is_below(path, _own_directories(unit)):  # a start may repair it
                yield from _denied(needs, key, unit)
    is_installed = units.get("srpnode", {}).get("LoadState") == "loaded"
    if is_installed and has_history(loaded.config) and "srpnode-http" not in units:
        yield f"history: nothing is stored without the HTTP service; {UNSERVED_REMEDY}"


def find_user(service: str) -> str:
    """Empty unless systemd has this service."""
    return _show(f"{service}.service").get("User", "")


def _services(loaded: Loaded) -> Iterator[tuple[Needs, Properties]]:
    """The node, and each part that is enabled or running."""
    if loaded.files[:1] != (DEFAULT_FILE,):
        return
    # Without the unit, as in a container, the node may run as any user, who then owns state_dir.
    owns_state = _show("srpnode.service").get("LoadState") == "loaded"
    for needs in _needs(loaded.config, owns_state):
        unit = _show(f"{needs.unit}.service")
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
    keys = {f"{at.name}.key": "-r" for at in config.listen}
    yield Needs("srpnode", paths, ports, secrets, {"state_dir": {"lock": "-w", **keys}})
    paths = {"web.state_dir": web.state_dir, "web.status_file": _parent(web.status_file)}
    yield Needs(
        "srpnode-web", paths, {"web.port": web.port}, {}, {"web.state_dir": {"gateway.pem": "-r"}}
    )
    if http.listen:
        paths = {"http.state_dir": http.state_dir, "http.status_file": _parent(http.status_file)}
        is_sqlite = config.history.engine == "sqlite" and has_history(config)
        if is_sqlite and _is_link_of_root(database := f"{http.state_dir}/history.sqlite"):
            paths[database] = _parent(os.path.realpath(database))  # SQLite writes its log there
        ports = {"http.listen": _port_of(http.listen)}
        files = server_files.nats_files(config).values()
        secrets = {at: secret_files.hand_over(at, "srpnode-http") for at in files}
        history = {f"history.sqlite{end}": "-w" for end in ("", "-wal", "-shm") if is_sqlite}
        yield Needs("srpnode-http", paths, ports, secrets, {"http.state_dir": history})


def _is_link_of_root(path: str) -> bool:
    """A service may plant a link, so that a remedy gives it the target."""
    return os.path.islink(path) and os.lstat(path).st_uid == 0


def _parent(path: str) -> str:
    return os.path.dirname(path) or "."


def _port_of(endpoint: str) -> int:
    return (parse.endpoint(endpoint)[1] or 0) if endpoint else 0


def _show(unit: str) -> Properties:
    """Includes the operator's overrides. Empty without systemd."""
    try:
        command = ["systemctl", "show", "--", unit]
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


def _own_directories(unit: Properties) -> list[str]:
    """Those that systemd makes for the service."""
    own = [f"/var/lib/{name}" for name in unit.get("StateDirectory", "").split()]
    return own + [f"/run/{name}" for name in unit.get("RuntimeDirectory", "").split()]


def _linked(needs: Needs, unit: Properties) -> Iterator[str]:
    if unit.get("DynamicUser") == "yes":  # systemd has made the link itself
        return
    for path in filter(os.path.islink, _own_directories(unit)):
        target = os.path.realpath(path).replace(" ", r"\040")
        entry = shlex.quote(f"{target} {path} none bind,nofail")
        steps = f"rm {path}", f"mkdir {path}", f"echo {entry} >>/etc/fstab"
        remedy = " && ".join([*steps, "systemctl daemon-reload", f"mount {path}"])
        yield f"{needs.unit} cannot start: systemd refuses the link {path}; run `{remedy}`"


def _failed_mounts(needs: Needs, unit: Properties) -> Iterator[str]:
    """If the mount of its directory fails, a service never starts, and so logs no reason."""
    for name in shlex.split(unit.get("Requires", "")) if unit.get("MainPID") == "0" else ():
        mount = _show(name) if name.endswith(".mount") else {}
        if mount.get("ActiveState") in ("inactive", "failed") and mount.get("SourcePath"):
            remedy = f"run `mount {mount['Where']} && systemctl restart srpnode`"
            yield f"{needs.unit} cannot start: {mount['Where']} is not mounted; {remedy}"


def _unwritable(needs: Needs, unit: Properties) -> Iterator[str]:
    if unit.get("ProtectSystem") != "strict" or _has_own_mounts(unit):
        return
    own = _own_directories(unit)
    writable = [path.lstrip("-+") for path in unit.get("ReadWritePaths", "").split()]
    for key, path in needs.directories.items():
        if _is_below(path, ["/dev/shm", *HIDDEN["PrivateTmp"]]):
            continue
        if _is_hidden(unit, path):
            yield f"{key}: the sandbox of {needs.unit} hides {path}; move it, for example to /srv"
        elif not _is_below(path, [*own, *writable]):
            remedy = f"add ReadWritePaths={path} with `systemctl edit {needs.unit}`"
            if key in ("state_dir", "http.state_dir"):  # the nightly backup writes there too
                remedy += " and `systemctl edit srpnode-backup`"
            yield f"{key}: the sandbox forbids writing to {path}; {remedy}"
        elif not _is_below(path, own):
            yield from _denied(needs, key, unit)


def _denied(needs: Needs, key: str, unit: Properties) -> Iterator[str]:
    """What keeps a service's user from one of its directories, and from its files there."""
    user = unit.get("User") or needs.unit
    path = needs.directories[key]
    if not os.path.exists(path):
        return
    if os.statvfs(path).f_flag & ~os.statvfs("/etc").f_flag & os.ST_RDONLY:  # not only our view
        yield f"{key}: the disk of {path} is read-only; see `dmesg`, and mount it writable"
    elif _is_denied(unit, user, "-e", path):
        way = map(str, Path(path).resolve().parents)
        closed = shlex.join(at for at in way if not os.stat(at).st_mode & stat.S_IXOTH)
        yield f"{key}: the user {user} cannot reach {path}; run `chmod a+x {closed}`"
    else:
        path = os.path.realpath(path)  # for `chown -h`, which follows no link of the service
        files = {os.path.join(path, name): test for name, test in needs.files.get(key, {}).items()}
        files = {at: test for at, test in files.items() if _is_own_file(at)}
        denied = (
            at for at, test in {path: "-w", **files}.items() if _is_denied(unit, user, test, at)
        )
        if names := shlex.join(denied):
            steps = f"chown -h {user} {names}", f"chmod u+rwX {names}", "systemctl restart srpnode"
            yield f"{key}: the user {user} cannot write to {names}; run `{' && '.join(steps)}`"
    if key == "http.state_dir":
        try:
            state_dir.prepare(path)
        except OperatorError as error:
            yield f"{key}: {error}"


def _is_own_file(path: str) -> bool:
    """No remedy names the target of a link, which the service may have planted."""
    return os.path.isfile(path) and not os.path.islink(path)


def _privileged(needs: Needs, unit: Properties) -> Iterator[str]:
    if not unit.get("User") or "cap_net_bind_service" in unit.get("AmbientCapabilities", ""):
        return
    with contextlib.suppress(OSError, ValueError):
        lowest = int(Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").read_text())
        for key, port in needs.ports.items():
            if 0 < port < lowest:
                remedy = f"choose one from {lowest}, or grant {needs.unit} CAP_NET_BIND_SERVICE"
                yield f"{key}: port {port} needs privileges; {remedy}"
