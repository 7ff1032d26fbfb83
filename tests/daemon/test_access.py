"""A private node, as its operator and its Python clients see it."""

import asyncio
import json
import re
import socket
import subprocess
import time
from argparse import Namespace
from pathlib import Path

import pytest

from srpnode import AccessError
from srpnode.cli.client import token_of
from srpnode.config.load import load
from srpnode.config.schema import Config, Issuer
from srpnode.core import tokens
from srpnode.daemon.commands import control
from srpnode.daemon.state.issuers import load_secret
from srpnode.errors import OperatorError
from srpnode.process import gateway
from srpnode.transfer import offer, receive
from tests.daemon.private import CLUSTER, KEY, PRIVATE, connect, first, refusal, secret_of, start
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.command import srpnode

pytestmark = pytest.mark.full

ROOT = Path(__file__).parents[2]
CHAT = "[[application]]", 'name = "chat"'


def mint(node, subject="ann", seconds=600):
    claims = f"node:{int(time.time()) + seconds}:{subject}"
    return tokens.derive(bytes.fromhex(secret_of(node)), claims).text


def test_going_private_takes_one_key_and_one_command(make_node, tmp_path):
    node = start(make_node, *PRIVATE, "[log]", 'level = "debug"')
    token = srpnode("token", "ann", "-c", str(node.file)).stdout.strip()
    (tmp_path / "token").write_text(token)
    publish = (
        "publish",
        "--via",
        ",".join(node.via),
        "--cluster=c",
        "--subcluster=a-secret-of-enough-length",
        "event",
        "x",
    )

    refused, accepted = srpnode(*publish), srpnode(*publish, "--token", f"@{tmp_path}/token")
    blocked = control.ask(node.config, "block", what=token, seconds=60)

    assert (refused.returncode, accepted.returncode, blocked["what"]) == (1, 0, "node:ann")
    assert re.fullmatch("the node requires an access token.*SRPNODE_TOKEN\n", refused.stderr)
    shown = srpnode("check", "--print", "-c", str(node.file)).stdout + node.http("/metrics")[1]
    node.end()
    assert not re.search(f"{token[-64:]}|{secret_of(node)}", shown + "".join(node.lines))


@pytest.mark.relay
@asynchronous
async def test_each_refusal_of_a_token_is_a_typed_error(make_node):
    node = start(make_node, *PRIVATE, "[[issuer]]", 'name = "node"', 'revoked = ["eve"]')
    given = None, mint(node).replace("ann", "bob"), lambda: mint(node, "ann", -1), mint(node, "eve")
    codes = await asyncio.gather(*(refusal(node, token) for token in given))
    assert codes == ["token_missing", "token_invalid", "token_expired", "token_revoked"]
    for line in (
        "refused a client at 127.0.0.1: it has no access token(?!. If)",
        "refused a client that claims to be node:bob at 127.0.0.1: its token was not minted",
        r"refused node:ann at 127.0.0.1: its token expired \d+ s ago",
        "refused node:eve at 127.0.0.1: its subject is revoked",
    ):
        while not re.search(line, "\n".join(node.lines)):
            node.wait_for("refused")


@pytest.mark.relay
@asynchronous
async def test_a_client_renews_its_token_and_returns_after_a_block(make_node):
    node, lifetimes_s = start(make_node, *PRIVATE), [600, 3]

    async def fetch():
        await asyncio.sleep(0.2)
        return mint(node, seconds=lifetimes_s.pop() if lifetimes_s else 600)

    def has_renewed():
        rows = control.ask(node.config, "peers")
        return sum(row.get("expires", 0) > time.time() + 60 for row in rows) == 2

    async with await connect(node, fetch) as net:
        errors, room = net.events("#error"), await net.subcluster(KEY)
        await asyncio.to_thread(eventually, has_renewed, "renewal")
        control.ask(node.config, "block", what="node:ann", seconds=60)
        assert (await first(errors)).code == "token_revoked"
        await room.emit("note", b"kept")
        with pytest.raises(AccessError):
            await room.flush()
        returns = net.events("#ready")
        control.ask(node.config, "unblock", what="node:ann")
        await first(returns)
        async with await connect(node, mint(node, "bob")) as bob:
            assert await first((await bob.subcluster(KEY)).events("note")) == b"kept"


@asynchronous
async def test_an_open_node_says_why_it_refuses(make_node, tmp_path):
    lines = *CHAT, "peers = 1", "[access]", "only_applications = true"
    node = start(make_node, *lines)
    with pytest.raises(AccessError, match="cluster"):
        async with offer(tmp_path, peers=node.via):
            pass
    async with await connect(node) as member, await connect(node) as extra:
        await member.ready()
        await member.subcluster(KEY)
        await asyncio.to_thread(
            eventually, lambda: sum(bool(at["clusters"]) for at in node.ask("peers")) == 2, "joins"
        )
        errors = extra.events("#error")
        await extra.subcluster(KEY)
        assert (await first(errors)).code == "application_full"
        node.write(*lines, "[limits]", "volume_bytes_per_month = 1", 'volume_action = "refuse"')
        errors = member.events("#error")
        control.ask(node.config, "reload")
        assert (await first(errors)).code == await refusal(node) == "quota"


def test_the_network_report_names_a_used_up_quota(make_node):
    node = start(make_node, "[limits]", "volume_bytes_per_month = 1", 'volume_action = "refuse"')
    eventually(lambda: "quota_exhausted" in node.http("/readyz")[1], "the condition")
    node.ask("reload")  # applies the quota now
    done = srpnode("nat", f"--timeout={DEADLINE_S}", "--via", ",".join(node.via))
    assert done.returncode == 1
    assert "quota" in done.stdout + done.stderr


@asynchronous
async def test_a_ticket_admits_its_guest_until_the_host_is_revoked(make_node, tmp_path):
    node = start(make_node, *PRIVATE)
    (tmp_path / "file").write_text("text")
    token = mint(node, seconds=10**6)
    async with offer(tmp_path / "file", peers=node.via, token=token) as sender:
        await receive(sender.ticket, tmp_path / "in")
        control.ask(node.config, "block", what="node:ann", seconds=60)
        with pytest.raises(AccessError, match="revoked"):
            await receive(sender.ticket, tmp_path / "again")
    assert (tmp_path / "in/file").read_text() == "text"
    assert tokens.read(sender.ticket.token).expires_s <= time.time() + 86_400


@pytest.mark.parametrize("lines", [(), ('[[issuer]]\nname = "node"',)], ids=["plain", "issuer"])
@asynchronous
async def test_a_ticket_for_an_open_node_carries_no_token_of_another(make_node, tmp_path, lines):
    node, token = start(make_node, *lines), tokens.derive(bytes(32), "other:4000000000:ann").text
    async with offer(tmp_path, peers=node.via, token=token) as sender:
        assert not sender.ticket.token


@pytest.mark.relay
@asynchronous
async def test_an_unusable_secret_never_opens_the_node(make_node):
    node = start(make_node, *PRIVATE)
    (node.directory / "state/node.secret").write_text(secret_of(node)[:-1])
    with pytest.raises(OperatorError, match="64 hexadecimal digits"):
        control.ask(node.config, "reload")
    assert await refusal(node) == "token_missing"
    node.end()
    node.write(*PRIVATE, "[[issuer]]", 'name = "shop"', f'secret_file = "{node.directory}/none"')
    for command in ("check", "run"):
        done = srpnode(command, "-c", str(node.file))
        assert (done.returncode, "the secret cannot be read" in done.stderr) == (1, True), command


@pytest.mark.parametrize(
    "lines",
    [
        'revoked = ["shop:1800000000:ann.{key}"]',
        'secret_file = "{key}"',
        "secret_file = {key}",
        '[access]\nfederation_secret_file = "{key}"',
    ],
)
def test_a_secret_that_is_pasted_into_the_configuration_is_not_quoted(tmp_path, lines):
    (tmp_path / "node.toml").write_text('[[issuer]]\nname = "shop"\n' + lines.format(key="ab" * 32))
    with pytest.raises(OperatorError, match=r"revoked|secret_file") as caught:
        load(str(tmp_path / "node.toml"))
    assert "abab" not in str(caught.value)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_secrets_and_tokens_may_be_saved_on_windows(tmp_path, encoding):
    file, token = tmp_path / "file", tokens.derive(bytes(32), "shop:1800000000:ann").text
    file.touch(0o600)
    file.write_text("ab" * 32 + "\r\n", encoding)
    assert load_secret(Config(), Issuer("shop", str(file))) == b"\xab" * 32
    file.write_text(token + "\r\n", encoding)
    assert token_of(Namespace(token=f"@{file}"))() == token
    with pytest.raises(ValueError, match=f"write @{file}"):
        token_of(Namespace(token=str(file)))


@pytest.mark.relay
def test_the_node_checks_the_documented_tokens_for_the_http_service(make_node, monkeypatch):
    issuer = "[[issuer]]", 'name = "node"', 'applications = ["chat"]'
    node = start(make_node, *PRIVATE, *CHAT, *issuer)
    manual = (ROOT / "docs/server/access.md").read_text()
    python, script = (re.search(f"```{at}\n(.*?)```", manual, re.S)[1] for at in ("python", "js"))
    monkeypatch.chdir(node.directory / "state")
    exec(python, names := {})
    script = script.replace("'srpnode'", f"'{ROOT}/web/src/node.js'") + "console.log(token)"
    from_node = subprocess.check_output(["node", "--input-type=module"], input=script, text=True)

    def check(text, cluster=CLUSTER, context=b"nonce"):
        request = {"command": "check", "address": "192.0.2.1", "cluster": cluster.hex()}
        if text:
            token = tokens.read(text)
            proof = token.prove(b"nonce").hex()
            request |= {"claims": token.claims, "proof": proof, "context": context.hex()}
        with socket.socket(socket.AF_UNIX) as sock:
            sock.connect(gateway.check_path(node.config))
            sock.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(sock.recv(4096))["result"]["verdict"]

    assert check(from_node) == check(names["token"]) == "admitted"
    assert check(None) == "token_missing"
    assert check(from_node, context=b"other") == "token_invalid"
    assert check(from_node, cluster=bytes(32)) == "cluster"
    assert check(mint(node, seconds=-1)) == "token_expired"
    control.ask(node.config, "block", what="node:alice@example.org", seconds=60)
    assert check(from_node) == check(names["token"]) == "token_revoked"
    node.wait_for(
        f"refused node:{tokens.read_claims(from_node.split('.')[0]).subject} at 192.0.2.1"
    )
