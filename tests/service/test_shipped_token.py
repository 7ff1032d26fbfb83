"""The end of a token that an application ships, as the operator of its server sees it."""

import contextlib

import pytest

from srpnode import AccessError, create_secret, sync
from tests.service.private import mint, settings
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.servers.site import Site

pytestmark = pytest.mark.full


def output_of(site, *words):
    return " ".join(srpnode(*words, "-c", str(site.node.file), check=True).stdout.split())


def join(site, token):
    return sync.join(site.url, "chat", create_secret(), token=token.text)


def test_its_end_is_announced_and_an_open_server_serves_its_users_again():
    with Site(*settings(), gateway=False) as site, contextlib.ExitStack() as users:
        shipped, expired = mint(site, "app", 10 * 86_400), mint(site, "app", -60)
        for _ in range(5):
            users.enter_context(join(site, shipped))
        with pytest.raises(AccessError, match="expired"):
            join(site, expired)
        site.node.wait_for("token_expiring: many clients share a token, which expires on 20")
        eventually(lambda: site.node.ask("status")["access"]["refused"], "the refusal")
        assert "refused expired token: 1 address (node:app), last" in output_of(site, "status")
        assert "refused node:app at this address" in output_of(site, "peers", "127.0.0.1")

        site.configure(*(line.replace("true", "false") for line in settings()))
        site.node.ask("reload")

        room = users.enter_context(join(site, expired))
        room.send("said", "hello")
        room.members()
        eventually(lambda: site.status()["history"]["ignored_tokens"], "the count")
        status = output_of(site, "status")
        assert "1 peer and 1 history client served despite an expired or foreign token" in status
        assert "many clients share" not in status
        assert "Its token has expired" in output_of(site, "peers", "127.0.0.1")
