"""join() while the server is away."""

import pytest

from srpnode import StillQueuedError, UnreachableError, create_secret, sync
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.evaluator import Evaluator, start_node
from tests.support.servers.site import Site

CHAT = '[[application]]\nname = "chat"\nhistory = "7d"'
NOWHERE = "http://127.0.0.1:9"


def test_timeout_s_ends_the_wait_for_the_server():
    with pytest.raises(UnreachableError) as raised:
        sync.join(NOWHERE, "chat", create_secret(), timeout_s="50ms", network={"timeout_s": "1d"})

    assert str(raised.value).endswith(
        " (to start while the server is away, pass start_offline=True)"
    )


@pytest.mark.parametrize("wrong", [{"timeout_s": "soon"}, {"start_offline": "no"}], ids=str)
def test_an_error_names_the_wrong_option(wrong):
    with pytest.raises((TypeError, ValueError), match=min(wrong)):
        sync.join(NOWHERE, "chat", create_secret(), **wrong)


def test_a_client_without_a_state_can_start_offline():
    with sync.join(NOWHERE, "chat", create_secret(), start_offline=True) as room:
        eventually(lambda: room.status.code == "offline", "the outage")


@pytest.mark.full
def test_clients_that_started_offline_work_once_the_server_runs():
    site, secret = Site(CHAT, gateway=False), create_secret()
    with sync.join(site.url, "chat", secret, start_offline=True) as room, start_node() as driver:
        nodejs = Evaluator(driver, url=site.url, secret=secret)
        error = nodejs("return failure(join(url, 'chat', secret, { timeoutMs: 200 }))")
        assert "pass startOffline: true" in error["message"]
        device = nodejs("""
            my.room = await join(url, 'chat', secret, { startOffline: true })
            my.room.handle('last', async () => (await my.room.latest('said'))[0].data)
            await until(() => my.room.status.code === 'offline')
            return my.room.client.id
        """)
        with pytest.raises(StillQueuedError):
            room.send("said", "early", timeout_s=0.1)

        with site:
            room.flush(DEADLINE_S)
            assert room.call(device, "last", timeout_s=DEADLINE_S) == "early"
