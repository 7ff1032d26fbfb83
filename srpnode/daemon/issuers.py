"""Reads the secrets of issuers and of the federation. No message quotes one."""

import ipaddress
import os
import secrets
import stat
from collections.abc import Iterator

from srpnode import parse
from srpnode.config import issuers
from srpnode.config.applications import cluster_id
from srpnode.config.schema import Config, Issuer
from srpnode.core import gate
from srpnode.daemon import state_dir
from srpnode.errors import OperatorError

FEDERATION_SECRETS = 2  # the old one and the new one
GENERATE = "`openssl rand -hex 32` generates one"


def load_gate(config: Config) -> gate.Gate:
    """The configured access settings with their secrets. Raises OperatorError."""
    access, named = config.access, issuers.effective(config)
    clusters = {each.name: bytes.fromhex(cluster_id(each)) for each in config.application}

    def load(issuer: Issuer) -> gate.Issuer:
        own = frozenset(clusters[name] for name in issuer.applications)
        return gate.Issuer(issuer.name, load_secret(config, issuer), own, issuer.peers_per_subject)

    path = access.federation_secret_file
    return gate.Gate(
        requires_token=access.require_token,
        issuers=tuple(map(load, named)),
        revoked=frozenset(f"{each.name}:{subject}" for each in named for subject in each.revoked),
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


def find_problems(config: Config) -> Iterator[str]:
    """Generates nothing, and skips the files that only this user cannot read."""
    own = [_default_path(config, at) for at in issuers.effective(config) if not at.secret_file]
    for path, most in (dict.fromkeys(filter(os.path.exists, own), 1) | named_files(config)).items():
        try:
            _read(path, most)
        except OperatorError as error:
            if not isinstance(error.__cause__, PermissionError):
                yield str(error)


def _default_path(config: Config, issuer: Issuer) -> str:
    return os.path.join(config.state_dir, f"{issuer.name}.secret")


def _read(path: str, most: int) -> tuple[bytes, ...]:
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            if os.fstat(file.fileno()).st_mode & stat.S_IRWXO:
                remedy = f"chgrp srpnode {path} && chmod 640 {path}"
                raise OperatorError(f"{path}: the secret is open to other users; {remedy}")
            return _parse(path, file.read(state_dir.SECRET_MAX) or b"", most)
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError)
        remedy = GENERATE if is_missing else "the user of the node must be able to read it"
        problem = f"the secret cannot be read ({error.strerror})"
        raise OperatorError(f"{path}: {problem}; {remedy}") from error


def _parse(path: str, data: bytes, most: int) -> tuple[bytes, ...]:
    lines = parse.file_text(data, "replace").split()
    if not 0 < len(lines) <= most or not all(map(issuers.SECRET.fullmatch, lines)):
        wanted = "one line" if most == 1 else "one or two lines"
        raise OperatorError(f"{path}: must have {wanted} of 64 hexadecimal digits; {GENERATE}")
    return tuple(map(bytes.fromhex, lines))
