"""Pages, Node.js and Python deliver to each other, directly and relayed, on links with loss."""

import itertools
import os
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.support.base.waiting import eventually
from tests.support.clients import reachability
from tests.support.clients.internet import EVENT, SUBCLUSTER, Internet, is_direct, wait_direct
from tests.support.clients.pages import Handler, poll
from tests.support.clients.pairings import BROWSERS, gather, join, set_links
from tests.support.clients.release import RELEASED, ROOT
from tests.support.lab.fixtures import laboratory
from tests.support.lab.link import OUTAGE, PERFECT, REALISTIC
from tests.support.wire.reference import WITH_REFERENCE, reference_command
from tools.node import node

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("pairings")]  # they share two browsers

PATHS = ("direct", "relayed")


@pytest.fixture(scope="module")
def internet(laboratory):
    with Internet() as made:
        yield made


@pytest.fixture(scope="module")
def pages(internet):
    return {browser: internet.page(browser) for browser in BROWSERS}


@pytest.fixture(scope="module", params=PATHS)
def members(request, internet, pages):
    made = gather(internet, pages, request.param == "direct")
    for one, other in (BROWSERS, ("node", "node2")):
        assert is_direct(made[one], made[other]) == (request.param == "direct")
    for program in ("python", "node"):
        assert reachability.path(made[program], made["chromium"]) == "relay"
    yield made
    for member in made.values():
        member.close()
        assert member.process.errors() == []


@pytest.fixture(autouse=True)
def realistic_again(internet):
    yield
    set_links(internet, REALISTIC)


def check_delivery(pairs, sizes):
    """When flush() returns, each receiver has every message, once and in order."""
    expected = {(one, other): other.received(one) + one.send(other, sizes) for one, other in pairs}
    for sender in {one for one, _ in expected}:
        sender.flush()
    assert {(one, other): other.received(one) for one, other in expected} == expected


@pytest.mark.parametrize("loss", [pytest.param(0.01, marks=pytest.mark.long), 0.05])
def test_direct_messages_arrive_in_every_pairing(internet, members, loss):
    set_links(internet, REALISTIC.but(loss=loss))
    check_delivery(itertools.permutations(members.values(), 2), [0, 50_000, *50 * [100]])


def on_path(gated):
    """Runs a test on one kind of path in the gate, and on both in `make test-long`."""
    cases = [pytest.param(path, marks=() if path == gated else pytest.mark.long) for path in PATHS]
    return pytest.mark.parametrize("members", cases, indirect=True)


@on_path("direct")
def test_a_megabyte_arrives(members):
    ring = [members[name] for name in ("python", "chromium", "firefox", "node", "python")]
    check_delivery(itertools.pairwise(ring), [1_000_000])


@on_path("relayed")
def test_2000_messages_of_a_page_arrive(members):
    check_delivery([(members["chromium"], members["firefox"])], 2000 * [100])


def act_in_pairings(members, action, **options):
    """The result for each pairing of client and server."""
    pairs = list(itertools.permutations(members, 2))
    with ThreadPoolExecutor(len(pairs)) as pool:
        acts = {
            (a, b): pool.submit(members[a].act, action, members[b], **options) for a, b in pairs
        }
    return {pair: act.exception() or act.result() for pair, act in acts.items()}


@pytest.mark.parametrize(
    ("action", "options", "expected"),
    [
        ("echo", {"sizes": [0, 1, 40_000]}, [True] * 3),
        ("failure", {"name": "closed"}, "StreamRefusedError"),
        ("failure", {"name": "throws"}, "StreamResetError"),
        ("declined", {}, "no"),
    ],
    ids=["echo", "refusal", "reset", "early response"],
)
def test_byte_streams_behave_alike_in_every_pairing(members, action, options, expected):
    results = act_in_pairings(members, action, **options)
    assert results == dict.fromkeys(results, expected)


@on_path("direct")
@pytest.mark.parametrize(("client", "server"), [("python", "chromium"), ("node", "python")])
def test_an_unread_byte_stream_holds_up_only_its_own_writer(members, client, server):
    assert members[client].act("overtake", members[server], size=1_200_000) == [1_200_000, True]


def test_all_members_see_the_same_thread_with_its_authors(members):
    def has(member, count):
        return len(member.ask("thread")) == count

    for count, (name, member) in enumerate(members.items(), start=1):
        member.ask("reply", text=name)
        for other in members.values():
            poll(partial(has, other, count), f"the reply of {name} at {other}")

    thread, *others = [member.ask("thread") for member in members.values()]
    known = members["node"].ask("members") | members["python"].ask("members")
    assert others == len(others) * [thread]
    assert [each["text"] for each in thread] == list(members)
    assert [each["parent"] for each in thread] == [None] + [each["id"] for each in thread[:-1]]
    assert [each["author"] for each in thread] == [
        known[m.peer_id]["key"] for m in members.values()
    ]


def test_closing_after_an_outage_delivers_the_outbox_and_says_goodbye(internet, pages):
    reader = join(internet, pages["firefox"], "reader", "outage")
    program = internet.terminal([node(), str(ROOT / "web/tests/driver.js")])
    writer = join(internet, program, "writer", "outage")
    reader.wait_join(writer)
    events = [os.urandom(100) for _ in range(10)]

    with [*internet.homes.values()][-1].uplink.changed(OUTAGE):
        for data in events:
            writer.emit(SUBCLUSTER, EVENT, data)
    writer.close()

    for data in events:
        reader.wait_message(data)
    reader.wait("leave")
    reader.close()


def test_a_message_survives_the_end_of_its_data_channel(internet, pages):
    alice, bob = [join(internet, pages[name], name, "hang up") for name in BROWSERS]
    wait_direct([alice, bob])

    sent = alice.send(bob, [400_000])
    bob.ask("hangUp", to=alice.peer_id)
    alice.flush()

    assert bob.received(alice) == sent
    assert alice.events("leave") == []
    for each in (alice, bob):
        each.close()


def test_other_rooms_and_applications_are_not_listed(internet, pages):
    alice, bob = [join(internet, pages[name], name, "ours") for name in BROWSERS]
    stranger = join(internet, pages["chromium"], "stranger", "theirs")
    alice.join("kitchen")
    bob.join("garden")

    poll(partial(is_direct, alice, bob), "a channel")

    joins = [(each["subcluster"], each["peerId"]) for each in alice.events("join")]
    assert joins == [(SUBCLUSTER, bob.peer_id)]
    assert stranger.met() == set()
    for each in (alice, bob, stranger):
        each.close()


class ReleaseHandler(Handler):
    def translate_path(self, path):
        return super().translate_path(path).replace(f"{self.directory}/released", str(RELEASED.web))


@pytest.fixture(scope="module")
def released_page(internet):
    RELEASED.require()
    internet.web.RequestHandlerClass = ReleaseHandler
    return internet.page("chromium", "/released/tests/page.html")


@pytest.mark.parametrize("program", ["outside", "inside", "unawaited", "loop"])
@pytest.mark.parametrize("browser", BROWSERS)
def test_close_waits_for_a_callback_unless_it_may_be_the_caller(internet, pages, browser, program):
    set_links(internet, PERFECT)
    knows_caller = browser == "chromium" and program != "loop"
    steps = ["slow", "closed"] if knows_caller else ["closed"]
    slow_ms = 3000 if knows_caller else 3_600_000

    result = pages[browser].request(
        "closing",
        script="/dist/srpnode.js",
        program=program,
        slowMs=slow_ms,
        peers=internet.server.entries,
    )

    assert result == {"steps": steps, "warns": not knows_caller}


@pytest.mark.parametrize("kind", ["reference", "released page", "released node", "released python"])
def test_other_peers_are_understood_and_only_the_reference_is_best_effort(
    internet, pages, kind, request
):
    RELEASED.require()
    commands = {
        "reference": reference_command(),
        "released node": [node(), str(RELEASED.web / "tests/driver.js")],
        "released python": [*RELEASED.python, str(ROOT / "tests/support/clients/driver.py")],
    }
    if kind in commands:
        program = internet.terminal(commands[kind])
    else:
        program = request.getfixturevalue("released_page")
    set_links(internet, PERFECT)  # a reference peer repairs no streams
    options = WITH_REFERENCE if kind == "reference" else {}
    old, page = (
        join(internet, program, "old", kind),
        join(internet, pages["chromium"], "page", kind, **options),
    )
    old.listen(SUBCLUSTER, "thread")
    if kind == "released page":
        wait_direct([old, page])

    for one, other in ((page, old), (old, page)):
        one.wait_join(other)
        other.wait_join(one)  # a reference peer drops streams until then
        data = os.urandom(3000)
        one.stream(SUBCLUSTER, EVENT, data, to=other)
        other.wait_message(data)
    for text in ("signed", "with a parent"):
        page.ask("reply", text=text)
        old.wait_message(text.encode())
    page.flush()

    eventually(lambda: page.has_session(old) is (kind != "reference"), "the kind of delivery")
    for each in (old, page):
        each.close()


def test_a_page_replaces_its_channel_to_a_released_page(internet, pages, released_page):
    set_links(internet, PERFECT)
    old = join(internet, released_page, "old", "redial", peer_id="1" * 64)  # the lower ID leads
    page = join(internet, pages["chromium"], "page", "redial", peer_id="2" * 64)
    wait_direct([old, page])

    page.ask("hangUp", to=old.peer_id)

    wait_direct([page, old])
    for each in (old, page):
        each.close()
