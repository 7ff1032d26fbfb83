"""Reads the secrets of issuers and of the federation. No message quotes one."""

import ipaddress
import os
import secrets
from collections.abc import Iterator

from srpnode import parse
from srpnode.config import issuers, secret_files
from srpnode.config.applications import cluster_id
from srpnode.config.schema import Config, Issuer
from srpnode.core import access_settings, tokens
from srpnode.errors import OperatorError
from srpnode.process import state_dir

FEDERATION_SECRETS = 2  # the old one and the new one
GROUP = "srpnode"
GENERATE = "`openssl rand -hex 32` generates one"


def load_access_settings(config: Config) -> access_settings.AccessSettings:
    """The configured access settings with their secrets. Raises OperatorError."""
    access = config.access
    named = issuers.effective(config)
    clusters = {each.name: bytes.fromhex(cluster_id(each)) for each in config.application}

    def load(issuer: Issuer) -> access_settings.Issuer:
        own = frozenset(clusters[name] for name in issuer.applications)
        return access_settings.Issuer(
            issuer.name, load_secret(config, issuer), own, issuer.peers_per_subject
        )

    path = access.federation_secret_file
    loaded = tuple(map(load, named))
    revoked = (
        f"{issuer.name}:{tokens.subject_of(issuer.secret, issuer.name, user)}"
        for configured, issuer in zip(named, loaded, strict=True)
        for user in configured.revoked
    )
    return access_settings.AccessSettings(
        requires_token=access.require_token,
        issuers=loaded,
        revoked=frozenset(revoked),
        open_prefixes=tuple(map(ipaddress.ip_network, access.open_prefixes)),
        secrets=_read(path, FEDERATION_SECRETS) if path else (),
        requires_secret=not access.federation_secret_optional,
    )


def load_secret(config: Config, issuer: Issuer) -> bytes:
    """Generates the secret of an issuer without secret_file once. Raises OperatorError."""
    if issuer.secret_file:
        return _read(issuer.secret_file, 1)[0]
    state_dir.prepare(config.state_dir)
    path = _default_path(config, issuer)
    data = state_dir.load_or_make(path, lambda: f"{secrets.token_hex(32)}\n".encode())
    return _parse(path, data, 1)[0]


def named_files(config: Config) -> dict[str, int]:
    """The secret files that the configuration names, and how many secrets each may have."""
    files = {config.access.federation_secret_file: FEDERATION_SECRETS}
    files |= {issuer.secret_file: 1 for issuer in config.issuer}
    return {path: most for path, most in files.items() if path}


def generated_files(config: Config) -> list[str]:
    """The secret files in state_dir, whether they exist or not."""
    return [_default_path(config, at) for at in issuers.effective(config) if not at.secret_file]


def all_files(config: Config) -> list[str]:
    """The named and the generated secret files. An operator may copy either kind here."""
    return [*named_files(config), *generated_files(config)]


def find_problems(config: Config) -> Iterator[str]:
    """Generates nothing, and skips the files that only this user cannot read."""
    files = [(path, 1, "") for path in generated_files(config) if os.path.exists(path)]
    files += [(path, most, GROUP) for path, most in named_files(config).items()]
    for path, most, group in files:
        try:
            _read(path, most, group)
        except OperatorError as error:
            if not isinstance(error.__cause__, PermissionError):
                yield str(error)


def find_changed(config: Config, running: access_settings.AccessSettings) -> Iterator[str]:
    """The files that no longer hold the secrets in use. Generates nothing."""
    files = [(config.access.federation_secret_file, GROUP, running.secrets)]
    for configured, issuer in zip(issuers.effective(config), running.issuers, strict=False):
        path = configured.secret_file or _default_path(config, configured)
        files.append((path, GROUP if configured.secret_file else "", (issuer.secret,)))
    for path, group, in_use in files:
        try:
            if path and _read(path, len(in_use), group) != in_use:
                yield path
        except OperatorError:
            yield path


def is_damaged(config: Config, path: str, data: bytes) -> bool:
    """Whether this is a secret file, and the node could not start with this content."""
    try:
        _parse(path, data, named_files(config).get(path, 1))
    except OperatorError:
        return path in all_files(config)
    return False


def _default_path(config: Config, issuer: Issuer) -> str:
    return os.path.join(config.state_dir, f"{issuer.name}.secret")


def _read(path: str, most: int, group: str = GROUP) -> tuple[bytes, ...]:
    try:
        return _parse(path, secret_files.read(path, group), most)
    except secret_files.MissingError:
        problem = "the secret cannot be read, because there is no such file"
        raise OperatorError(f"{path}: {problem}; {GENERATE}") from None


def _parse(path: str, data: bytes, most: int) -> tuple[bytes, ...]:
    lines = parse.file_text(data, "replace").split()
    if not 0 < len(lines) <= most or not all(map(issuers.SECRET.fullmatch, lines)):
        wanted = "one line" if most == 1 else "one or two lines"
        raise OperatorError(f"{path}: must have {wanted} of 64 hexadecimal digits; {GENERATE}")
    return tuple(map(bytes.fromhex, lines))
