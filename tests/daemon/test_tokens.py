"""Tokens for any user ID, and the files that hold secrets."""

import json
import os
import uuid
from pathlib import Path
from types import SimpleNamespace

import pytest

from srpnode import mint
from srpnode.config import secret_files
from srpnode.config.load import load
from srpnode.core import tokens
from srpnode.daemon.commands import control
from srpnode.daemon.commands.reload import SECRET_DIFFERS
from srpnode.daemon.state import blocks
from srpnode.errors import OperatorError
from tests.daemon.private import PRIVATE, connect, refusal, secret_of, start
from tests.daemon.surroundings import with_mounts
from tests.support.base import needs
from tests.support.base.coroutines import asynchronous
from tests.support.servers.command import srpnode

VECTORS = json.loads((Path(__file__).parents[1] / "vectors/access.json").read_text())
SECRET = VECTORS["secret"]


def subject_in(token):
    return tokens.read_claims(tokens.read(token).claims).subject


def pending(node):
    conditions = control.ask(node.config, "status")["conditions"]
    return [each["text"] for each in conditions if each["name"] == "reload_pending"]


@pytest.mark.parametrize("row", VECTORS["subjects"])
def test_mint_keeps_a_short_name_and_hashes_any_other_id(row):
    assert subject_in(mint(f"{SECRET}\n", row["user"], issuer=row["issuer"])) == row["subject"]


@pytest.mark.parametrize("user", [17, uuid.UUID(int=17)])
@pytest.mark.parametrize("secret", [bytes.fromhex(SECRET), SECRET.encode("utf-16")])
def test_mint_takes_what_a_backend_has(secret, user):
    assert subject_in(mint(secret, user, valid_for="1d")) == str(user)


@pytest.mark.parametrize(
    "wrong",
    [{"user": None}, {"user": ""}, {"secret": SECRET[1:]}, {"issuer": "a.b"}, {"valid_for": 2e12}],
)
def test_mint_names_a_wrong_argument_and_quotes_no_secret(wrong):
    with pytest.raises(ValueError, match=f"^{next(iter(wrong))}: ") as caught:
        mint(**{"secret": SECRET, "user": "ann", **wrong})
    assert SECRET[1:20] not in str(caught.value)


@pytest.mark.parametrize("row", VECTORS["mistakes"])
def test_a_client_names_the_mistake_in_a_token(row):
    with pytest.raises(ValueError, match=row["says"]):
        tokens.read(row["text"])


@pytest.mark.parametrize("what", ["fd00::1", "2001:db8::/48", "::1", "192.0.2.1:80"])
def test_an_address_is_never_taken_for_a_user(what):
    assert not blocks.is_subject(blocks.canonical(what))


@pytest.mark.full
@asynchronous
async def test_token_revoked_and_block_take_the_same_id(make_node):
    issuer = "[[issuer]]", 'name = "node"', 'revoked = ["eve@example.org"]'
    node, user = start(make_node, *PRIVATE, *issuer), "https://id.example.org/u/Zoë"
    token = srpnode("token", user, "-c", str(node.file)).stdout.strip()
    async with await connect(node, token) as net:
        await net.ready()

    assert srpnode("block", f"node:{user}", "-c", str(node.file)).returncode == 0

    assert await refusal(node, token) == "token_revoked"
    assert await refusal(node, mint(secret_of(node), "eve@example.org")) == "token_revoked"
    assert "`revoked`" in srpnode("token", "eve@example.org", "-c", str(node.file)).stderr
    assert [row["what"] for row in control.ask(node.config, "blocks")] == [f"node:{user}"]


@pytest.mark.relay
@pytest.mark.full
@asynchronous
async def test_a_replaced_secret_is_reported_until_a_reload_applies_it(make_node):
    node = start(make_node, *PRIVATE)
    file, leaked = node.directory / "state/node.secret", mint(secret_of(node), "ann")
    file.unlink()

    minted = srpnode("token", "ann", "-c", str(node.file))

    assert "srpnode reload" in minted.stderr
    assert pending(node) == [f"{file} {SECRET_DIFFERS}"]
    control.ask(node.config, "reload")
    assert (pending(node), await refusal(node, leaked)) == ([], "token_invalid")
    async with await connect(node, minted.stdout) as net:
        await net.ready()


@needs.root("mounts")
def test_secrets_on_a_read_only_mount_may_have_any_mode(make_node):
    node = make_node()
    shop = "[[issuer]]", 'name = "shop"', f'secret_file = "{node.directory}/secret/shop"'
    node.write(*PRIVATE, *shop, "[[issuer]]", 'name = "node"')
    node.ask("info")
    files = f"mkdir secret; echo {SECRET} | tee secret/shop >secret/node; mv state/a.key secret"
    links = "ln -s ../secret/a.key state; ln -s ../secret/node state/node.secret"
    with_mounts(node, f"{files}; chmod 444 secret/*; {links}; mount --bind -o ro secret secret")
    assert node.http("/readyz")[0] == 200


@pytest.mark.parametrize(
    ("group", "mode", "remedy"), [("srpnode", 0o644, "chmod 640"), ("", 0o640, "chmod 600")]
)
def test_an_open_secret_is_refused_with_its_remedy(tmp_path, group, mode, remedy):
    (tmp_path / "secret").write_text(SECRET)
    (tmp_path / "secret").chmod(mode)
    with pytest.raises(OperatorError, match=f"open to other users.*{remedy}"):
        secret_files.read(str(tmp_path / "secret"), group)


def test_likely_slips_cause_warnings(tmp_path):
    (tmp_path / "nats").write_text("user:password")
    (tmp_path / "nats").chmod(0o644)
    lines = f'history.credentials_file = "{tmp_path}/nats"', *PRIVATE, "[[issuer]]", 'name = "shop"'
    (tmp_path / "node.toml").write_text("\n".join([*lines, 'revoked = ["shop:ann"]']))
    revoked, credentials = sorted(load(str(tmp_path / "node.toml")).warnings, key=len)
    assert ("neither shop:" in revoked, "chgrp srpnode-http" in credentials) == (True, True)


def test_the_sandbox_of_systemd_follows_links_but_excuses_no_open_secret(tmp_path, monkeypatch):
    """ProtectSystem=strict makes every file look read-only to the service."""
    monkeypatch.setenv("INVOCATION_ID", "1")
    monkeypatch.setattr(secret_files, "SANDBOXED", (str(tmp_path),))
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "link").symlink_to("secret")
    assert secret_files.read(str(tmp_path / "link")) == b""
    (tmp_path / "secret").chmod(0o644)
    with pytest.raises(OperatorError, match="open to other users"):
        secret_files.read(str(tmp_path / "secret"), "srpnode")
