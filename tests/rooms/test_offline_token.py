"""A client starts offline, so its token function fails. Then the server can be reached again."""

import contextlib
import threading
import time

import pytest

from srpnode import NotAcceptedError, create_secret, mint, sync
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.evaluator import Evaluator, start_browser, start_node
from tests.support.servers.site import Site

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("rooms offline token")]

PRIVATE = '[[application]]\nname = "chat"\nhistory = "7d"\n[access]\nrequire_token = true'
# The backend responds only when the test says so, which is after the server's refusal.
START = """
    my.codes = []
    const response = new Promise(resolve => (my.respond = resolve))
    const token = async () => {
        await fetch(url + '/srp/peers')
        return (await response) ?? Promise.reject(new Error('logged out'))
    }
    my.room = await join(url, 'chat', secret, { token, startOffline: true })
    my.room.onStatus(({ code }) => my.codes.push(code))
    await until(() => my.codes.includes('offline'))
"""
FINISH = """
    await until(() => my.room.status.code !== 'offline')
    const before = my.room.status.code
    const sending = failure(my.room.send('said'))
    my.respond(token)
    const error = await sending
    await until(() => ['online', 'denied'].includes(my.codes.at(-1)))
    await my.room.close()
    return [before, error?.code ?? null, my.codes.includes('denied')]
"""


@pytest.fixture(scope="module")
def site():
    with Site(PRIVATE) as running:
        yield running


def make_token(site, is_logged_in):
    key = (site.node.directory / "state/node.secret").read_text()
    return mint(key, "ann") if is_logged_in else None


@pytest.mark.parametrize("is_logged_in", [True, False])
def test_python_is_denied_only_if_its_function_fails_again(site, is_logged_in):
    may_respond, codes = threading.Event(), []

    def fetch_token():
        site.get("/srp/peers")
        may_respond.wait(DEADLINE_S)
        return make_token(site, is_logged_in) or {}["logged out"]

    site.service.end()
    with sync.join(
        site.url, "chat", create_secret(), token=fetch_token, start_offline=True
    ) as room:
        room.on_status(lambda status: codes.append(status.code))
        eventually(lambda: "offline" in codes, "the outage")
        site.service.start()
        eventually(lambda: room.status.code != "offline", "the server's response")
        assert room.status.code == "connecting"

        may_respond.set()
        with contextlib.nullcontext() if is_logged_in else pytest.raises(NotAcceptedError):
            room.send("said")
        eventually(lambda: codes[-1] in ("online", "denied"), "the verdict")

    assert ("denied" in codes) != is_logged_in


@pytest.fixture(scope="module", params=["nodejs", "page"])
def driver(request):
    if request.param == "nodejs":
        with start_node() as process:
            yield process
    else:
        needs.require_root("a browser")
        with start_browser("chromium") as server:
            yield server.page("first")


@pytest.mark.parametrize("is_logged_in", [True, pytest.param(False, marks=pytest.mark.long)])
def test_javascript_is_denied_only_if_its_function_fails_again(site, driver, is_logged_in):
    run = Evaluator(driver, url=site.url, secret=create_secret())
    site.service.end()
    run(START)

    site.service.start()
    outcome = run(FINISH, token=make_token(site, is_logged_in))

    assert outcome == (
        ["connecting", None, False] if is_logged_in else ["connecting", "denied", True]
    )


@pytest.mark.long
def test_a_node_that_responds_before_history_denies_neither_client(site, tmp_path):
    """With a state, the clients know the node. Their functions take longer than its verdict."""
    token, secret, codes = make_token(site, True), create_secret(), []
    is_back = tmp_path / "is back"
    use_members = """
        my.codes = []
        my.room = await join(url, 'chat', secret, { state, token: async () => {
            (await import('node:fs')).statSync(isBack)
            return new Promise(resolve => setTimeout(resolve, 2000, token))
        } })
        my.room.onStatus(({ code }) => my.codes.push(code))
        my.room.setPresence('here')
    """

    def fetch_token():
        is_back.stat()
        time.sleep(2)
        return token

    def use_room():
        room = sync.join(site.url, "chat", secret, token=fetch_token, state=tmp_path / "python")
        room.on_status(lambda status: codes.append(status.code))
        room.set_presence("here")
        return room

    with start_node() as process:
        paths = {"state": str(tmp_path / "nodejs"), "isBack": str(is_back)}
        run = Evaluator(process, url=site.url, secret=secret, token=token, **paths)
        is_back.touch()
        run(use_members + "await my.room.members({ timeoutMs: 60000 }); await my.room.close()")
        with use_room() as room:
            room.members(timeout_s=DEADLINE_S)
        is_back.unlink()
        site.service.end()
        site.node.end()
        run(use_members)
        with use_room() as room:
            time.sleep(32)  # the functions pause for 30 s now
            is_back.touch()
            site.node.start()
            room.members(timeout_s=DEADLINE_S)
            run("await until(() => my.room.client.network.online)")
            site.service.start()
            eventually(lambda: room.status.ok, "the connection")
        codes += run("await until(() => my.room.status.ok); await my.room.close(); return my.codes")

    assert "offline" in codes
    assert "denied" not in codes
