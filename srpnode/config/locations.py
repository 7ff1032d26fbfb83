"""Places the files of a node that runs outside the packaged services: in a folder or an image."""

import os
from collections.abc import Container
from pathlib import Path

from srpnode.config import schema
from srpnode.config.document import Document
from srpnode.config.syntax import Where

SUPERVISED = "SRPNODE_SUPERVISED"  # in the environment of `srpnode run --web` and its children
IMAGE_PATHS = "SRPNODE_IMAGE_PATHS"  # only in the container image, where it names container.toml
# A reboot may empty these. The units also get a new /tmp, /var/tmp and /run/NAME at each start.
TEMPORARY = ("/tmp", "/var/tmp", "/run", "/dev/shm")


def find_demo_file() -> str:
    """The configuration of `srpnode run --demo`, which setup.py copies into the package."""
    installed = Path(__file__).with_name("node.toml")
    in_clone = Path(__file__).parents[2] / "examples/node.toml"
    return str(installed if installed.exists() else in_clone)


def follow_state_dir(config: schema.Config, path: str) -> None:
    """Moves the default paths of gateway and HTTP service. `path` is the configuration file."""
    if config.state_dir == schema.DEFAULT_STATE_DIR:
        return
    http = config.http
    if not is_default(path):
        if http.state_dir == schema.DEFAULT_HTTP_STATE_DIR:
            http.state_dir = os.path.join(config.state_dir, "http")
        if http.status_file == schema.DEFAULT_HTTP_STATUS:
            http.status_file = os.path.join(config.state_dir, "http.json")
    # A gateway that is started separately may run as a user who cannot enter state_dir.
    if SUPERVISED in os.environ:
        follow_with_gateway(config)


def follow_with_gateway(config: schema.Config) -> None:
    """Moves the gateway's default paths to where `srpnode run --web` has them."""
    if config.state_dir == schema.DEFAULT_STATE_DIR:
        return
    web = config.web
    has_certificate = os.access(os.path.join(web.state_dir, "gateway.pem"), os.R_OK)
    if web.state_dir == schema.DEFAULT_WEB_STATE_DIR and not has_certificate:
        web.state_dir = os.path.join(config.state_dir, "web")
    if web.status_file == schema.DEFAULT_WEB_STATUS:
        web.status_file = os.path.join(config.state_dir, "web.json")


def use_image_paths(config: schema.Config, given: Container[Where]) -> None:
    """Replaces the default paths that the image lacks, because a mount can hide its drop-in.

    A default folder that exists is the user's own mount, and may hold a certificate or history.
    """
    image = Document()
    image.read(os.environ[IMAGE_PATHS])
    for where, path in image.values.items():
        name, key = map(str, where)
        table = getattr(config, name)
        default = getattr(type(table)(), key)
        is_chosen = where in given or getattr(table, key) != default
        follows_node = name == "web" and config.state_dir != schema.DEFAULT_STATE_DIR
        is_mounted = os.path.isdir(default if key == "state_dir" else os.path.dirname(default))
        if not (is_chosen or follows_node or is_mounted):
            setattr(table, key, path)


def advise_in_image(path: str) -> str:
    """The remedy if the container may not use a mount, because it has no sudo; elsewhere ""."""
    if not os.environ.get(IMAGE_PATHS):
        return ""
    command = f"chown -R {os.geteuid()}:{os.getegid()}"
    return f"the container has the user ID {os.geteuid()}; run `{command}` on the source of {path}"


def is_temporary(directory: str) -> bool:
    """Whether a service would lose the files that it keeps in this directory."""
    path = Path(os.path.realpath(directory))
    return any(map(path.is_relative_to, TEMPORARY))


def is_default(path: str) -> bool:
    """Whether this is the configuration file of the packaged services."""
    return os.path.realpath(path) == os.path.realpath(schema.DEFAULT_FILE)
