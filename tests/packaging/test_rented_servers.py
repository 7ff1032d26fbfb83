"""The steps of `make deb` that depend on the server: its mirrors, keys, locks and mounts."""

import base64
import contextlib
import fcntl
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.packaging import mirrors
from tests.packaging.machine import ROOT
from tests.packaging.mirrors import ARCH, PACKAGES, SOURCES
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually

pytestmark = [pytest.mark.full, needs.root("mounting the mock of a server"), needs.program("gpg")]

OWN = "http://mirror.example/debian"
WITH_PASSWORD = "http://user:sesame@mirror.example/debian"
DEBIAN = "http://deb.debian.org/debian"
ARCHIVE = "http://archive.debian.org/debian"
MIRROR_LIST = "mirror+file:/etc/apt/debian.list"
EXPIRED = "Valid-Until: Sat, 08 Jan 2022 00:00:00 UTC\n"


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    with contextlib.closing(mirrors.Keys(tmp_path_factory.mktemp("keys"))) as keys:
        yield keys


@pytest.fixture
def server(tmp_path, keys):
    with mirrors.rented(tmp_path, keys) as server:
        yield server


def use_own_mirror(server, uri=OWN):
    """The server itself runs another release than the one that the build needs."""
    (server.apt / "debian.list").write_text(f"{OWN}\n")
    server.publish(OWN, "forky")
    server.use_mirror(uri, "forky")


def choose(server, suite, architectures):
    done = server.run(
        f". packaging/private-apt; add_suite {suite} {architectures}; cat sources.list"
    )
    assert done.returncode == 0, done.stdout
    return done.stdout.split()[-3]


def make_root(server, options=""):
    """The command that makes a root with one package."""
    root = f"{server.folder}/root bookworm {ARCH} mock"
    return f"packaging/debian-root {root} --variant=extract {options}"


def list_mounts(folder):
    """The mounts below a folder, in the namespace of any process."""
    found = set()
    for table in Path("/proc").glob("[0-9]*/mountinfo"):
        with contextlib.suppress(OSError):
            points = (line.split()[4] for line in table.read_text().splitlines())
            found |= {point for point in points if point.startswith(f"{folder}/")}
    return found


@pytest.mark.parametrize("uri", [OWN, MIRROR_LIST])
def test_a_server_that_reaches_only_its_own_mirror_gets_its_build_root(server, uri):
    use_own_mirror(server, uri)
    server.publish(OWN, "bookworm")

    done = server.run(make_root(server))

    assert done.returncode == 0, done.stdout
    assert (server.folder / "root/mock").exists()
    assert server.hosts_asked == {"mirror.example"}


@pytest.mark.parametrize("mirror", [DEBIAN, ARCHIVE])
def test_ubuntu_gets_its_build_root_from_debian(server, mirror):
    # Ubuntu's copy of the keyring lacks the keys of later releases, which also sign.
    server.publish(mirror, "bookworm", signers=("stranger", "debian"))

    done = server.run(f"mount --bind /dev/null /usr/bin/gpg; {make_root(server)}")

    assert done.returncode == 0, done.stdout
    assert (server.folder / "root/mock").exists()


@pytest.mark.parametrize(
    ("signer_of_12", "signer_of_13", "last_words"),
    [
        ("debian", "trixie", "Unable to find a source package for ngtcp2"),
        ("debian", "stranger", "No mirror serves Debian's trixie "),
        ("stranger", "trixie", "No mirror serves Debian's bookworm "),
    ],
)
def test_ubuntu_verifies_debian_13_with_the_keys_from_debian_12(
    server, keys, signer_of_12, signer_of_13, last_words
):
    """The mock has no ngtcp2, so the script ends there once it has verified both suites."""
    mirror = server.folder / "web/deb.debian.org/debian"
    mirrors.build_package(mirror, "debian-archive-keyring", "1", keyring=keys.export("trixie"))
    server.publish(DEBIAN, "bookworm", signers=[signer_of_12])
    server.publish(DEBIAN, "trixie", signers=[signer_of_13])
    server.publish(f"{DEBIAN}-security", "trixie-security", signers=[signer_of_13])

    done = server.run(f"packaging/fetch-ngtcp2 {server.folder}/target")

    assert last_words in done.stdout


def test_sources_come_from_debian_if_the_own_mirror_has_deleted_them(server):
    use_own_mirror(server)
    (server.publish(OWN, "trixie") / SOURCES).unlink()
    server.publish(DEBIAN, "trixie")

    assert choose(server, "trixie", "source") == DEBIAN
    assert choose(server, "trixie", ARCH) == OWN


@pytest.mark.parametrize("architectures", ["source", f"{ARCH},s390x"])
def test_a_mirror_that_does_not_list_an_index_is_passed_over(server, architectures):
    use_own_mirror(server)
    server.publish(OWN, "trixie", indexes=[PACKAGES])
    server.publish(DEBIAN, "trixie", indexes=[PACKAGES, SOURCES, "main/binary-s390x/Packages"])

    assert choose(server, "trixie", architectures) == DEBIAN


@pytest.mark.parametrize("fault", [{"signers": ["stranger"]}, {"fields": EXPIRED}], ids=str)
def test_a_mirror_with_a_foreign_signature_or_an_expired_date_is_passed_over(server, keys, fault):
    (server.apt / "trusted.gpg.d/stranger.gpg").write_bytes(keys.export("stranger"))
    use_own_mirror(server)
    server.publish(OWN, "bookworm", **fault)
    server.publish(DEBIAN, "bookworm")
    server.publish(ARCHIVE, "bookworm")

    assert choose(server, "bookworm", ARCH) == DEBIAN


def test_security_updates_come_from_the_own_mirror_for_them(server):
    for mirror in (OWN, DEBIAN):
        server.publish(f"{mirror}-security", "trixie-security")
    server.use_mirror(f"{OWN}-security", "trixie-security")

    assert choose(server, "trixie-security", "source") == f"{OWN}-security"


@pytest.mark.parametrize(
    ("script", "suite"), [("fetch-ngtcp2", "trixie"), (f"fetch-libraries {ARCH}", "bookworm")]
)
def test_nothing_is_fetched_without_the_security_updates(server, script, suite):
    (server.folder / "keyrings/debian-archive-trixie-automatic.gpg").touch()
    server.publish(DEBIAN, suite)

    done = server.run(f"packaging/{script} {server.folder}/target")

    assert done.returncode == 1
    assert f"No mirror serves Debian's {suite}-security" in done.stdout


def test_a_failure_lists_each_mirror_with_its_error_and_without_its_password(server):
    use_own_mirror(server, WITH_PASSWORD)

    done = server.run(make_root(server))

    assert done.returncode == 1
    assert [line for line in done.stdout.splitlines() if line[:4] == "http"] == [
        OWN,
        DEBIAN,
        ARCHIVE,
    ]
    assert done.stdout.count("does not have a Release file") == 3
    assert "sesame" not in done.stdout


@pytest.mark.parametrize(
    ("uri", "auth_conf"),
    [(WITH_PASSWORD, ""), (OWN, f"machine {OWN} login user password sesame")],
    ids=["in the URL", "in auth.conf"],
)
def test_a_download_that_fails_has_sent_the_password_and_does_not_print_it(server, uri, auth_conf):
    (server.apt / "auth.conf").write_text(auth_conf)
    use_own_mirror(server, uri)
    (server.publish(OWN, "bookworm").parents[1] / "mock_1_all.deb").unlink()

    done = server.run(make_root(server))

    assert "mock_1_all.deb" in done.stdout
    assert "sesame" not in done.stdout
    assert server.logins == {f"Basic {base64.b64encode(b'user:sesame').decode()}"}


def test_the_update_of_the_lists_waits_for_their_lock(server):
    use_own_mirror(server)
    server.hosts_asked.clear()
    # This stand-in for sleep tells the test that the script waits.
    waiting = server.folder / "waiting"
    (server.folder / "sleep").write_text(f"#!/bin/sh\ntouch {waiting}\n")
    (server.folder / "sleep").chmod(0o755)
    command = server.command(f"PATH={server.folder}:$PATH packaging/update-lists")

    with (server.folder / "lists/lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        update = subprocess.Popen(command)
        eventually(waiting.exists, "the wait for the lock")

    assert update.wait(DEADLINE_S) == 0
    assert server.hosts_asked == {"mirror.example"}


def test_another_error_of_the_update_is_reported_at_once(server):
    (server.apt / "sources.list").write_text(f"deb {OWN} missing main\n")

    done = server.run("packaging/update-lists")

    assert done.returncode == 1
    assert "does not have a Release file" in done.stdout


def simulate_upgrade(server, *installed, page="relay.md", version="2"):
    """Runs apt as in the page's upgrade, while version 1 of these packages is installed."""
    (command,) = re.findall("git pull .* && apt (.*)", (ROOT / "docs/server" / page).read_text())
    mirrors.build_package(server.folder / "dist", "srpnode", version)
    mirrors.build_package(server.folder / "dist", "srpnode-web", version)
    status = "Status: install ok installed\n"
    depends = {"srpnode": "", "srpnode-web": "Depends: srpnode (= 1)\n"}
    records = [mirrors.CONTROL.format(name, 1) + status + depends[name] for name in installed]
    (server.folder / "status").write_text("\n".join(records))
    apt = f"apt --simulate -o Dir::State::status={server.folder}/status"
    return server.run(f"cd {server.folder}; {apt} {command}")


def test_the_upgrade_of_a_relay_installs_the_new_package(server):
    assert "Inst srpnode [1] (2 " in simulate_upgrade(server, "srpnode").stdout


def test_the_upgrade_of_a_relay_does_not_remove_the_gateway(server):
    done = simulate_upgrade(server, "srpnode", "srpnode-web")

    assert done.returncode != 0
    assert "remove is disabled" in done.stdout


@pytest.mark.parametrize("page", ["relay.md", "server.md"])
def test_an_upgrade_installs_a_new_build_of_the_same_version(server, page):
    done = simulate_upgrade(server, "srpnode", page=page, version="1")

    assert "Inst srpnode [1] (1 " in done.stdout


@pytest.mark.parametrize(
    "file",
    ["docs/reference/deployment.md", "examples/cloud-init.yaml", "examples/ansible/srpnode.yml"],
)
def test_the_repository_works_on_an_object_store(server, file):
    (suite,) = re.findall(r"deb \[signed-by.* (\.?/)", (ROOT / file).read_text())
    repository = server.folder / "apt"
    package = mirrors.build_package(server.folder, "srpnode", "1")
    subprocess.run([ROOT / "packaging/build-repo", repository, package], check=True)
    shutil.copytree(repository, server.folder / "web" / mirrors.OBJECT_STORE / "apt")
    shutil.copy(repository / "srpnode.asc", server.apt / "trusted.gpg.d")
    (server.apt / "sources.list").write_text(f"deb http://{mirrors.OBJECT_STORE}/apt {suite}")

    done = server.run(f"cd {server.folder}/cache; apt-get update; apt-get download srpnode")

    assert done.returncode == 0, done.stdout


def kill_after_start(server, build):
    """Kills a build that has created /started, and waits for the end of its mounts. Returns them.

    The server's own mount namespace outlives the build, as that of a real server does.
    """
    script = f"TMPDIR={server.folder} setsid {build} >&2 & echo $!; cat"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(server.command(script), **pipes) as shell:
        group = int(shell.stdout.readline())
        try:
            eventually(lambda: list(server.folder.glob("*root/started")), "the start")
            before = list_mounts(server.folder)
        finally:
            os.killpg(group, signal.SIGKILL)
        eventually(lambda: not list_mounts(server.folder), "the end of all mounts")
    return before


def test_a_killed_bootstrap_leaves_no_mount(server):
    server.publish(DEBIAN, "bookworm")
    hook = f'mount -t tmpfs none "$1/tmp" && touch "$1/started" && sleep {DEADLINE_S}'

    mounts = kill_after_start(server, make_root(server, f"--setup-hook='{hook}'"))

    assert mounts == {f"{server.folder}/new-root/tmp"}


def test_a_killed_build_leaves_no_mount_and_no_device(server):
    root = server.folder / "root"
    (root / "dev").mkdir(parents=True)
    copy_programs(root, "/bin/sh", "/usr/bin/env", "/bin/sleep")
    build = f"sh -c ': >/dev/null >/dev/shm/semaphore >/started; sleep {DEADLINE_S}'"

    mounts = kill_after_start(server, f"packaging/run-isolated {root} / {build}")

    assert mounts == {f"{root}/dev{name}" for name in ("", "/null", "/urandom", "/zero")}
    assert list((root / "dev").iterdir()) == []


def copy_programs(root, *programs):
    """Copies them with their libraries."""
    libraries = re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", *programs], text=True))
    subprocess.run(["cp", "--parents", "--dereference", *programs, *{*libraries}, root], check=True)
