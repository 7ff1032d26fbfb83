"""OpenSSH and file transfers between two homes behind kernel NATs."""

import os
import re
import socket
import subprocess
import time
from contextlib import ExitStack, suppress
from types import SimpleNamespace

import pytest

from tests.support.base.c_files import ROOT
from tests.support.base.coroutines import asynchronous
from tests.support.lab.introducers import ReferenceIntroducers
from tests.support.lab.link import OUTAGE, REALISTIC
from tests.support.lab.nat import NatKind
from tests.support.lab.world import INTRODUCERS, World
from tests.support.servers.running import DEADLINE_S, SRPNODE, Running, partial_bytes, wait_for

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory")]

OPENSSH = ROOT / "build" / "openssh"
NODE = INTRODUCERS[0]
BLOCK_BYTES = 30_000
# sshd gets its own accounts and /run, in a mount namespace.
OWN_ACCOUNTS = (
    'mount --bind passwd /etc/passwd; mount -t tmpfs none /run; mkdir /run/sshd; exec "$@"'
)


@pytest.fixture
def lab(tmp_path):
    """Two homes and a node with default limits. `start` runs a command in a namespace."""
    with World() as world, ExitStack() as stack:

        def start(namespace, *command):
            return stack.enter_context(Running(*namespace.enter(command), cwd=tmp_path))

        listen = "".join(
            f'[[listen]]\nname = "{name}"\naddress = "{NODE}"\nport = {port}\nprobe_port = {port + 2}\n'
            for name, port in (("a", 3511), ("b", 3512))
        )
        (tmp_path / "node.toml").write_text(
            f'state_dir = "{tmp_path}/state"\n[control]\nsocket = "{tmp_path}/socket"\n{listen}'
        )
        start(world.introducers, SRPNODE, "run", "-c", "node.toml")
        sites = [world.site(name, NatKind.PORT_RESTRICTED, link=REALISTIC.half()) for name in "ab"]
        host, guest = (site.hosts[0].namespace for site in sites)
        yield SimpleNamespace(world=world, sites=sites, host=host, guest=guest, start=start)


def start_sshd(lab, folder):
    if not OPENSSH.exists():
        pytest.skip("there is no sshd: make sshd")
    for name in ("host", "user"):
        subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-f", folder / name], check=True)
    (folder / "known_hosts").write_text(f"home {(folder / 'host.pub').read_text()}")
    (folder / "passwd").write_text(
        f"tester:*:0:0::{folder}:/bin/sh\nsshd:*:99:99::/run/sshd:/bin/false\n"
    )
    settings = [
        f"HostKey {folder}/host",
        f"AuthorizedKeysFile {folder}/user.pub",
        "StrictModes no",
        "ListenAddress 127.0.0.1",
    ]
    for helper in OPENSSH.glob("usr/lib/openssh/sshd-*"):  # since OpenSSH 9.8
        settings.append(f"{helper.name.replace('-', '')}path {helper}")
    (folder / "sshd_config").write_text("\n".join(settings))
    command = (OPENSSH / "usr/sbin/sshd", "-Def", folder / "sshd_config")
    sshd = lab.start(lab.host, "unshare", "--mount", "sh", "-ec", OWN_ACCOUNTS, "sh", *command)
    wait_for(lambda: "listening" in sshd.log, "sshd")
    return sshd


def bytes_at_node(lab):
    return int(re.findall(r"wan: *(\d+)", lab.world.introducers.run("cat", "/proc/net/dev"))[0])


def test_ssh_survives_the_loss_of_the_direct_path(lab, tmp_path):
    sshd = start_sshd(lab, tmp_path)
    host = lab.start(lab.host, SRPNODE, "expose", 22, "--via", NODE)
    options = [
        f"ProxyCommand={SRPNODE} connect {host.line()}",
        "UserKnownHostsFile=known_hosts",
        "IdentityFile=user",
        "IdentityAgent=none",
        "BatchMode=yes",
    ]
    ssh = lab.start(
        lab.guest, "ssh", "-Fnone", *(f"-o{each}" for each in options), "tester@home", "cat; exit 7"
    )

    def echo_is_relayed():
        block, before = os.urandom(BLOCK_BYTES), bytes_at_node(lab)
        with suppress(BrokenPipeError):
            os.write(ssh.stdin.fileno(), block)
        if (echo := ssh.stdout.read(BLOCK_BYTES)) != block:  # a diff would bury the logs
            logs = f"ssh and connect: {ssh.log}\nexpose: {host.log}\nsshd: {sshd.log}"
            pytest.fail(f"the echo is wrong, and has {len(echo)} bytes\n{logs}")
        return bytes_at_node(lab) - before > BLOCK_BYTES

    wait_for(lambda: not echo_is_relayed(), "a direct path")
    lab.world.part(*lab.sites)
    assert echo_is_relayed()
    lab.world.mend()
    wait_for(lambda: not echo_is_relayed(), "the return of the direct path")
    assert ssh.finish() == 7
    assert ssh.log == ""


def test_send_says_when_a_relay_limits_its_speed(lab, tmp_path):
    data = os.urandom(8_000_000)
    (tmp_path / "file").write_bytes(data)
    lab.world.part(*lab.sites)
    sender = lab.start(lab.host, SRPNODE, "send", "file", "--via", NODE)
    receiver = lab.start(lab.guest, SRPNODE, "receive", sender.line(), "--into", "in")
    assert (receiver.finish(), sender.finish()) == (0, 0)
    assert (tmp_path / "in/file").read_bytes() == data
    assert "the transfer is relayed" in sender.log


def test_a_transfer_and_a_silent_connection_outlast_an_outage_of_a_minute(lab, tmp_path):
    data = os.urandom(6_000_000)
    (tmp_path / "file").write_bytes(data)
    with lab.host.call(socket.create_server, ("127.0.0.1", 7000)) as service:
        service.settimeout(DEADLINE_S)
        host = lab.start(lab.host, SRPNODE, "expose", 7000, "--via", NODE)
        sender = lab.start(lab.host, SRPNODE, "send", "file", "--via", NODE)
        guest = lab.start(lab.guest, SRPNODE, "connect", host.line())
        with service.accept()[0] as connection:
            receiver = lab.start(lab.guest, SRPNODE, "receive", sender.line(), "--into", "in")
            wait_for(lambda: partial_bytes(tmp_path / "in") > 300_000, "a first part")
            with lab.sites[1].uplink.changed(OUTAGE):
                time.sleep(60)
            assert (receiver.finish(), sender.finish()) == (0, 0)
            connection.sendall(b"still there\n")
            assert guest.line() == "still there"
    assert (tmp_path / "in/file").read_bytes() == data
    assert b"from an earlier attempt" in receiver.output


def start_small_transfer(lab, folder, node):
    (folder / "file").write_bytes(os.urandom(200_000))
    sender = lab.start(lab.host, SRPNODE, "send", "file", "--via", node)
    return lab.start(lab.guest, SRPNODE, "receive", sender.line(), "--into", "in")


@asynchronous
async def test_an_unmodified_reference_peer_relays_a_transfer(lab, tmp_path, reference_peers):
    lab.world.part(*lab.sites)
    relays = ReferenceIntroducers(lab.world, [INTRODUCERS[1]] * 2)
    await relays.fresh()
    try:
        assert start_small_transfer(lab, tmp_path, INTRODUCERS[1]).finish() == 0
    finally:
        await relays.stop()
    assert (tmp_path / "in/file").read_bytes() == (tmp_path / "file").read_bytes()


def test_a_path_that_drops_large_datagrams_carries_the_stream_in_the_session(lab, tmp_path):
    chain = "chain in {\ntype filter hook prerouting priority 0\nip length > 1280 drop\n}"
    lab.guest.nft(f"table ip narrow {{\n{chain}\n}}\n")
    receiver = start_small_transfer(lab, tmp_path, NODE)
    assert receiver.finish() == 0
    assert (tmp_path / "in/file").read_bytes() == (tmp_path / "file").read_bytes()
