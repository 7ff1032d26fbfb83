"""The files that make up a server besides its history, and their names in a backup."""

import os
import re
import stat
from typing import NamedTuple

from srpnode.config import document
from srpnode.config.schema import Config
from srpnode.daemon.state import identity, issuers
from srpnode.daemon.state.owners import acting_as_owner
from srpnode.errors import OperatorError

CONFIGURATION = "config/srpnode.toml"
DROP_IN = re.compile(r"config/srpnode\.toml\.d/([^/\0]*\.toml)")
CREDENTIAL = re.compile(r"/run/credentials/([\w@.-]+)/[^/]+")
CERTIFICATE = "web/gateway.pem"
AUTHORITIES = "named/history.ca_file"  # it is public, and other programs may read it too
# The node writes these as it runs, and only when it has something to remember.
MEMORY = ("state/blocks.json", "state/volume.json", "state/histories.json", "state/stamps.json")


class Place(NamedTuple):
    """Where a file belongs."""

    path: str
    group: str = ""  # of the service that reads a file of the operator; "" in a state directory


def locate(config: Config) -> dict[str, Place]:
    """Every file but the configuration, whether it exists or not."""
    paths = [identity.path_of(config.state_dir, listen.name) for listen in config.listen]
    paths += issuers.generated_files(config)
    places = {f"state/{os.path.basename(path)}": Place(path) for path in paths}
    places[CERTIFICATE] = Place(os.path.join(config.web.state_dir, "gateway.pem"))
    for issuer in config.issuer:
        places[f"named/issuer.{issuer.name}.secret_file"] = Place(issuer.secret_file, "srpnode")
    federation = config.access.federation_secret_file
    places["named/access.federation_secret_file"] = Place(federation, "srpnode")
    for key, path in nats_files(config).items():
        places[f"named/{key}"] = Place(path, "srpnode-http")
    for name in MEMORY:
        places[name] = Place(os.path.join(config.state_dir, os.path.basename(name)))
    return {name: place for name, place in places.items() if place.path}


def nats_files(config: Config) -> dict[str, str]:
    """The files that the HTTP service needs to connect to NATS, by key."""
    names = ("credentials_file", "ca_file", "certificate_file")
    files = {f"history.{name}": getattr(config.history, name) for name in names}
    return {key: at for key, at in files.items() if at and config.history.engine != "sqlite"}


def find_lender(path: str) -> str:
    """The unit for which systemd makes this file from LoadCredential=, or ""."""
    return found[1] if (found := CREDENTIAL.fullmatch(path)) else ""


def locate_configuration(files: list[str]) -> dict[str, Place]:
    """`files` are the main file and then its drop-ins."""
    names = [CONFIGURATION, *(f"{CONFIGURATION}.d/{os.path.basename(at)}" for at in files[1:])]
    return dict(zip(names, map(Place, files), strict=False))


def find_peer_ids(config: Config, files: dict[str, bytes]) -> list[str]:
    """Those of the keys among the files. Raises OperatorError for a damaged key."""
    found = []
    for listen in config.listen:
        if (content := files.get(f"state/{listen.name}.key")) is not None:
            found.append(identity.decode(config.state_dir, listen.name, content).peer_id.hex())
    return found


def read(path: str) -> bytes | None:
    """None if there is no such file. Raises OSError or OperatorError."""
    with acting_as_owner(os.path.dirname(path)):
        try:
            found = os.stat(path)
        except FileNotFoundError:
            return None
        if not stat.S_ISREG(found.st_mode) or found.st_size > document.FILE_MAX:
            raise OperatorError(f"{path}: not a regular file of at most {document.FILE_MAX} bytes")
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            return file.read(document.FILE_MAX)
