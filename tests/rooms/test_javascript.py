"""join() in Node.js and pages, against a real server. web/tests/join.test.js has the details."""

import contextlib
import queue
import signal
import subprocess

import pytest

from srpnode import create_secret
from srpnode.sync import join
from tests.support.base import needs
from tests.support.base.ports import free_port
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.evaluator import PAGE, Evaluator, start_browser, start_node
from tests.support.clients.release import RELEASED
from tests.support.servers.site import Site
from tools.node import node, web_dir

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("rooms javascript")]

CHAT = '[[application]]\nname = "chat"\nhistory = "7d"'
JOIN = "my.room = await join(url, 'chat', secret, { state });"
DRAIN = """
const all = []
await my.room.consume('said', ({ data }) => all.push(data), { until: 'end' })
return all
"""
WATCH = """
const describe = ({ data, pending }) => data + (pending ? '?' : '')
my.room.watch('said', events => (my.lines = events.map(describe).join(' ')))
"""
SHOWS = "await until(() => my.lines === lines)"
LISTEN_SEND_EXIT = """
import { join } from './src/node.js'
const room = await join(...process.argv.slice(1))
room.onBroadcast('piece', () => {})
room.send('said', 'bye')
setTimeout(process.exit, 200)
"""


@pytest.fixture(scope="module")
def site():
    with Site(CHAT) as running:
        yield running


@pytest.fixture(scope="module")
def process():
    with start_node() as running:
        yield running


@pytest.fixture(
    scope="module", params=["chromium", pytest.param("firefox", marks=pytest.mark.long)]
)
def browser(request):
    needs.require_root("a browser")
    with start_browser(request.param) as server:
        yield server


@pytest.fixture
def where(site, tmp_path):
    return {"url": site.url, "secret": create_secret(), "state": str(tmp_path / "state")}


def use(driver, where):
    evaluator = Evaluator(driver, **where)
    yield evaluator
    evaluator("await my.room?.close()")
    assert driver.errors() == []


@pytest.fixture
def nodejs(process, where):
    yield from use(process, where)


@pytest.fixture
def page(browser, where):
    yield from use(browser.page("first"), where)


@pytest.fixture
def load_tab(page, browser, where):
    """A frame stands in for another tab, so that a test can remove it or load it again."""

    def load():
        tab = browser.page(create_secret())  # a poll of its predecessor must not take a request
        page("my.frame.src = src", src=f"{PAGE}?name={tab.name}")
        return Evaluator(tab, **where)

    page("my.frame = document.body.appendChild(document.createElement('iframe'))")
    yield load
    page("my.frame.remove()")


@contextlib.contextmanager
def configured(site, *lines):
    site.configure(*lines)
    site.node.ask("reload")
    try:
        yield
    finally:
        site.configure(CHAT)
        site.node.ask("reload")


def test_python_and_javascript_see_the_same_events(nodejs, where):
    nodejs(JOIN + "my.heard = []; my.room.on(['said', 'bytes'], event => my.heard.push(event))")
    with join(where["url"], "chat", where["secret"]) as room:
        room.send("other", bytes(200_000))
        room.send("bytes", bytes(100_000))
        sent = nodejs("return my.room.send('said', { text: 'é' })")
        events = room.latest(["said", "bytes"], 5)

    heard = nodejs("""
        await until(() => my.heard.length === 2)
        return my.heard.map(each => [each.id, each.author, each.cursor, +each.time])
    """)

    assert heard == [[e.id, e.author, e.cursor, round(1000 * e.time.timestamp())] for e in events]
    assert (events[1].id, events[1].data) == (sent["id"], {"text": "é"})
    assert nodejs("return my.heard[0].data.byteLength") == 100_000
    assert nodejs("return my.room.client.id") == sent["author"]
    assert room.fingerprint in nodejs("return (await import('node:util')).inspect(my.room)")


def test_a_stored_event_confirms_no_guess(nodejs):
    """The record, as the server has it, is signed over a constant and not over the payload."""
    nodejs(JOIN)
    assert nodejs("""
        const { verify } = await import('../src/wire/crypto.js')
        const { readRecord } = await import('../src/wire/logwire.js')
        await my.room.send('said', 'a long line '.repeat(10) + '1234')
        const net = my.room.client.network
        const key = await Encryption.createSharedKey(secret)
        const { packer } = await net.subcluster({ key, presence: false })
        const { body } = await net.log.request(packer, { op: 'back' })
        const [{ sig, usr2 }] = readRecord(body)
        return verify(new Uint8Array(), sig, usr2)
    """)


@pytest.mark.parametrize(
    ("mishap", "status", "again"),
    [
        ("throw", 1, ["2", "3"]),
        ("close", 0, ["2", "3"]),
        ("exit", 0, ["2", "3"]),
        ("kill", -signal.SIGKILL, ["2", "3"]),
        ("terminate", 0, ["3"]),
    ],
)
def test_a_worker_loses_no_job_and_no_reply(where, mishap, status, again):
    def work(mishap):
        command = [node(), web_dir() / "tests/join-worker.js", *where.values(), mishap]
        done = subprocess.run(
            command, stdout=subprocess.PIPE, text=True, timeout=DEADLINE_S, check=False
        )
        return done.returncode, done.stdout.split()

    with join(where["url"], "chat", where["secret"]) as room:
        for number in range(4):
            room.send("job", number)

        assert work(mishap) == (status, ["0", "1", "2"])
        assert work("none") == (0, again)
        assert [event.data for event in room.latest("reply", 10)] == [0, 1, 2, 3]


def test_a_script_that_exits_sends_the_event_that_its_listener_holds_back(where):
    url, secret = where["url"], where["secret"]
    command = [node(), "--input-type=module", "-e", LISTEN_SEND_EXIT, url, "chat", secret]

    subprocess.run(command, cwd=web_dir(), timeout=DEADLINE_S, check=True)

    with join(url, "chat", secret) as room:
        heard = queue.Queue()
        room.on("said", heard.put, after="start")
        assert heard.get(timeout=DEADLINE_S).data == "bye"


@pytest.mark.parametrize(
    ("code", "lines"),
    [("quota", f"{CHAT}\nhistory_room_bytes = 30_000"), ("no_history", CHAT.replace("7d", "off"))],
    ids=["quota", "off"],
)
def test_queued_events_wait_for_the_operator(nodejs, site, code, lines):
    with configured(site, lines):
        nodejs(JOIN + "for (let i = 100; i < 200; i++) await my.room.queue('said', i)")
        nodejs("await until(() => my.room.status.code === expected)", expected=code)
        assert nodejs("return failure(my.room.send('said', 0))")["code"] == code

    assert nodejs("await my.room.flush({ timeoutMs: '4min' });" + DRAIN) == [*range(100, 200)]


@pytest.mark.long
def test_a_burst_beyond_the_outbox_keeps_its_order_and_makes_watch_warn(nodejs):
    nodejs(JOIN)
    nodejs("""
        const send = (_, i) => my.room.send('said', i, { timeoutMs: '4min' })
        await Promise.all(Array.from({ length: 5001 }, send))
    """)

    assert nodejs(DRAIN) == [*range(5001)]
    assert "`latest`" in nodejs("""
        const { warn } = console
        my.room.watch('said', () => {})
        return new Promise(resolve => (console.warn = resolve)).finally(() => (console.warn = warn))
    """)


def test_only_a_client_with_a_state_joins_offline(nodejs):
    url = f"http://127.0.0.1:{free_port()}"

    error = nodejs("return failure(join(url, 'chat', secret, { timeoutMs: 3000 }))", url=url)

    assert url in error["message"]
    nodejs(JOIN + "await until(() => my.room.status.code === 'offline')", url=url)


def test_queued_events_wait_for_a_token(nodejs):
    with Site(CHAT, "[access]\nrequire_token = true", gateway=False) as private:
        nodejs.values["url"] = private.url
        error = nodejs("return failure(join(url, 'chat', secret))")
        nodejs(JOIN)
        refusal = nodejs("""
            await my.room.queue('said', 1)
            await until(() => my.room.status.code === 'denied')
            return failure(my.room.send('said', 2)).finally(() => my.room.close())
        """)
        nodejs(
            "my.room = await join(url, 'chat', secret, { state, token: () => mint(key, 'alice') })",
            key=(private.node.directory / "state/node.secret").read_text(),
        )

        assert (error["name"], error["code"]) == ("AccessError", "token_missing")
        assert (refusal["name"], refusal["code"]) == ("NotAcceptedError", "denied")
        assert nodejs("await my.room.flush();" + DRAIN) == [1]


def test_events_with_a_host_name_ask_for_the_url(nodejs, site):
    nodejs("my.room = await join(host, 'chat', secret)", host=f"127.0.0.1:{site.node.ports[0]}")

    assert nodejs("return my.room.status.ok")
    assert "pass its URL" in nodejs("return failure(my.room.send('said'))")["message"]


def test_a_released_server_and_state_work(nodejs):
    RELEASED.require()
    with RELEASED.runs(Site(CHAT, gateway=False)) as old:
        nodejs.values.update(url=old.url, released=str(RELEASED.web / "src/node.js"))
        start = """
            const clusterId = await Encryption.createClusterId('chat')
            const net = await (await import(released)).network({ clusterId, peers: url, state })
        """
        author = nodejs(
            start
            + """
            const sharedKey = await Encryption.createSharedKey(secret)
            const room = await net.subcluster({ sharedKey })
            await room.emit('said', 'unsent')
            await net.close(0)
            return Buffer.from(net.publicKey).toString('hex')
        """,
            url=f"http://127.0.0.1:{free_port()}",
        )

        nodejs(JOIN)
        nodejs("""
            await my.room.client.network.flush()
            const hear = () => new Promise(done => my.room.on('said', e => e.data === 1 && done()))
            await Promise.all([hear(), hear(), my.room.send('said', 1)])
        """)

        assert nodejs(DRAIN) == ["unsent", 1]
        assert nodejs("return my.room.client.id") == author
        nodejs("await my.room.close();" + start + "await net.close()")  # a rollback opens it too


def test_a_page_with_a_wrong_application_gets_the_remedy(page):
    errors = page("""
        my.room = await join(url, 'renamed', secret)
        const watch = async () => my.room.watch('said', () => {})
        return Promise.all([my.room.send('said'), my.room.latest('said'), watch()].map(failure))
    """)

    assert {error["name"] for error in errors} == {"NoHistoryError"}
    assert '[[application]]\nname = "renamed"\nhistory = "7d"' in errors[0]["message"]


def test_a_reloaded_page_shows_the_same_lines_and_the_unsent_ones(load_tab, site):
    before = load_tab()
    before(JOIN + "await my.room.send('said', 'sent');" + WATCH)
    with configured(site, CHAT, "history_room_bytes = 1000"):
        before("await my.room.queue('said', 'unsent');" + SHOWS, lines="sent unsent?")

        after = load_tab()

        after(JOIN + WATCH + SHOWS, lines="sent unsent?")
    after(SHOWS, lines="sent unsent")


def test_a_page_downloads_only_the_latest_lines(page, nodejs):
    nodejs(
        JOIN + "await Promise.all(Array.from({ length: 300 }, (_, i) => my.room.send('said', i)))"
    )

    lines, size = page("""
        my.room = await join(url, 'chat', secret)
        let size = 0
        const { socket } = my.room.client.network.log.connection
        socket.addEventListener('message', ({ data }) => (size += data.byteLength))
        const events = await new Promise(resolve => my.room.watch('said', resolve, { latest: 50 }))
        await my.room.send('other')
        return [events.map(({ data }) => data), size]
    """)

    assert lines == [*range(250, 300)]
    assert size < 50_000


@pytest.mark.parametrize(
    "ending",
    ["my.frame.remove()", "await my.frame.contentWindow.leave()"],
    ids=["vanishes", "closes"],
)
def test_a_second_tab_takes_over_consume(page, load_tab, ending):
    page(JOIN + "for (const number of [1, 2, 3]) await my.room.send('said', number)")
    first = load_tab()
    first(JOIN)
    first("""
        window.leave = () => my.room.close()
        await new Promise(isStuck => {
          my.room.consume('said', ({ data }) => data === 2 && new Promise(() => isStuck()))
        })
    """)
    early = page("""
        my.handled = []
        const handle = ({ data }) => my.handled.push(data)
        await my.room.consume('said', handle, { signal: AbortSignal.timeout(500) })
        my.consuming = my.room.consume('said', handle, { until: 'end' })
        return my.handled
    """)

    page(ending)

    assert early == []
    assert page("await my.consuming; return my.handled") == [2, 3]


def test_a_broadcast_that_only_on_listens_for_names_the_remedy(nodejs, where, caplog):
    program = """
    const { warn } = console
    console.warn = text => (my.warning = text)
    my.room.on('tick', () => {})
    await my.room.call(python, 'start')
    await until(() => my.warning?.includes('listen with onBroadcast()'))
    console.warn = warn
    await my.room.broadcast('tick')
    await my.room.call(python, 'start')
    """
    with join(where["url"], "chat", where["secret"]) as room:
        room.on("tick", print)
        room.handle("start", lambda _: room.broadcast("tick"))

        nodejs(JOIN + program, python=room.client.id)

    assert caplog.text.count("listen with on_broadcast()") == 1
