"""What the container image adds to the packages, as far as that needs no container engine."""

import os
import re
import shutil
import subprocess
import tomllib

import pytest

from srpnode.config import load, locations, schema, secret_files
from srpnode.errors import OperatorError
from srpnode.process import state_dir
from tests.support.base.needs import ROOT
from tests.support.servers.command import EXECUTABLE

CONTAINERFILE = (ROOT / "packaging/Containerfile").read_text()
PATHS_FILE = ROOT / "packaging/container.toml"
IMAGE = {
    f"{table}.{key}": path
    for table, paths in tomllib.loads(PATHS_FILE.read_text()).items()
    for key, path in paths.items()
}
OWN_SOCKET = 'control.socket = "/data/own.sock"\n'


@pytest.fixture
def mounts(monkeypatch):
    """The default folders that the user has mounted. This machine's own must not count."""
    mounted = set()
    is_folder = os.path.isdir
    defaults = "/run/srpnode", "/var/lib/srpnode-"
    monkeypatch.setattr(
        os.path,
        "isdir",
        lambda at: at in mounted if str(at).startswith(defaults) else is_folder(at),
    )
    return mounted


@pytest.fixture
def etc(tmp_path, monkeypatch, mounts):
    """The image's /etc, in which a mounted folder hides container.toml."""
    (variable,) = re.findall(r"^ENV (\w+)=/usr/share/srpnode/container.toml$", CONTAINERFILE, re.M)
    monkeypatch.setenv(variable, str(PATHS_FILE))
    monkeypatch.setattr(schema, "DEFAULT_FILE", str(tmp_path / "srpnode.toml"))
    (tmp_path / "srpnode.toml").touch()
    (tmp_path / "srpnode.toml.d").mkdir()
    return tmp_path


def paths_of(loaded):
    values = {name: getattr(at, entry.name) for name, at, entry in load.all_keys(loaded.config)}
    return {name: values[name] for name in IMAGE}


def test_a_config_map_keeps_the_paths_of_the_image(etc):
    folder = etc / "srpnode.toml.d"
    (folder / "..2027_01_01").mkdir()
    (folder / "..2027_01_01/own.toml").write_text('advertise = "203.0.113.9"')
    (folder / "..data").symlink_to("..2027_01_01")
    (folder / "own.toml").symlink_to("..data/own.toml")

    loaded = load.load(None)

    assert paths_of(loaded) == IMAGE
    assert loaded.config.advertise == "203.0.113.9"


def test_an_empty_folder_keeps_the_paths_of_the_image(etc):
    shutil.copy(ROOT / "conf/initial.toml", etc / "srpnode.toml")

    assert paths_of(load.load(None)) == IMAGE


@pytest.mark.parametrize("file", ["srpnode.toml", "srpnode.toml.d/10-own.toml"])
def test_any_file_overrides_the_paths_beside_a_mounted_folder(etc, file):
    (etc / file).write_text(OWN_SOCKET)

    assert paths_of(load.load(None)) == IMAGE | {"control.socket": "/data/own.sock"}


@pytest.mark.parametrize(
    ("file", "socket"),
    [("srpnode.toml", IMAGE["control.socket"]), ("srpnode.toml.d/own.toml", "/data/own.sock")],
)
def test_only_later_files_override_a_visible_drop_in(etc, file, socket):
    shutil.copy(PATHS_FILE, etc / "srpnode.toml.d")
    (etc / file).write_text(OWN_SOCKET)

    assert paths_of(load.load(None)) == IMAGE | {"control.socket": socket}


def test_a_setting_may_choose_the_default_of_the_packages(etc):
    loaded = load.load(None, [f"control.socket={schema.DEFAULT_SOCKET}"])

    assert paths_of(loaded) == IMAGE | {"control.socket": schema.DEFAULT_SOCKET}


def test_history_stays_in_a_volume_at_its_default_path(etc, mounts):
    mounts.add(schema.DEFAULT_HTTP_STATE_DIR)

    assert paths_of(load.load(None)) == IMAGE | {"http.state_dir": schema.DEFAULT_HTTP_STATE_DIR}


def test_the_certificate_and_the_history_still_follow_another_state_dir(etc):
    (etc / "other.toml").write_text('state_dir = "/data"')

    config = load.load(str(etc / "other.toml")).config
    locations.follow_with_gateway(config)  # as a backup does

    assert (config.web.state_dir, config.http.state_dir) == ("/data/web", "/data/http")
    assert config.control.socket == IMAGE["control.socket"]


def test_a_restore_uses_the_paths_of_the_image(etc):
    path = "/var/lib/srpnode/restored.toml"

    assert paths_of(load.preview(path, {path: b""}, [])) == IMAGE


@pytest.mark.parametrize(
    "use",
    [secret_files.read, lambda path: state_dir.lock(path, "").__enter__()],
    ids=["a secret", "the volume"],
)
def test_a_mount_of_another_user_names_the_user_id_and_chown(etc, monkeypatch, use):
    def refuse(*_):
        raise PermissionError(13, "Permission denied")

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", refuse)
        with pytest.raises(OperatorError) as caught:
            use(str(etc / "srpnode.toml"))

    assert f"user ID {os.geteuid()}; run `chown -R {os.geteuid()}:" in str(caught.value)


@pytest.mark.parametrize(
    ("ping", "status", "is_healthy"),
    [
        ("true", """echo '{"conditions": [{"name": "cache_full"}]}'""", True),
        ("true", """echo '{"conditions": [{"name": "loop_stalled"}]}'""", False),
        ("true", "echo 'the node did not respond in time' >&2; false", False),
        ("true", "false", False),
        ("false", "echo '{}'", False),
        ("true", f'{EXECUTABLE} status --json -c "$0"', True),
    ],
    ids=["serving", "stalled", "hanging", "crashing", "no pong", "another configuration"],
)
def test_the_health_check_needs_a_pong_and_a_good_status(tmp_path, ping, status, is_healthy):
    (check,) = re.findall(r"^HEALTHCHECK CMD (.*)", CONTAINERFILE, re.M)
    file = tmp_path / "unused.toml"
    file.write_text(f'state_dir = "{tmp_path}"\ncontrol.socket = "{tmp_path}/absent.sock"')
    stand_in = f"srpnode() {{ case $1 in ping) {ping};; status) {status};; esac; }}"

    done = subprocess.run(["sh", "-c", f"{stand_in}; {check}", file], check=False)

    assert done.returncode == (0 if is_healthy else 1)
