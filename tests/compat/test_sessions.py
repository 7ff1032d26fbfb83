"""Sessions between the last release and today's clients are reliable across a lossy link."""

from contextlib import ExitStack, closing
from itertools import product

import pytest

from tests.support.base.waiting import eventually
from tests.support.clients.release import RELEASED, TODAY, Peers

pytestmark = pytest.mark.full
LANGUAGES = ("python", "javascript")
SIZES = [1, 900, 3000, 40_000, *[50] * 20]


def ask(member, step, **arguments):
    return member.process.request(step, client=member.name, **arguments)


def await_session(member, other):
    def is_reliable():
        return ask(member, "members", subcluster="room").get(other.peer_id, {}).get("reliable")

    eventually(is_reliable, f"a session of {member} with {other}")


def await_series(sender, receiver):
    def series():
        return ask(receiver, "received", sender=sender.peer_id)

    eventually(lambda: len(series()) >= len(SIZES), f"the messages of {sender} at {receiver}")
    return series()


def test_direct_messages_are_confirmed_and_arrive_once_and_in_order(net, node):
    RELEASED.require()
    with ExitStack() as stack:

        def join(language, version, age):
            peers = stack.enter_context(closing(Peers(net, language, version)))
            member = peers(node, name=f"{age} {language}")
            member.ready()
            member.join("room")
            return member

        old = [join(language, RELEASED, "old") for language in LANGUAGES]
        new = [join(language, TODAY, "new") for language in LANGUAGES]
        pairs = [*product(old, new), *product(new, old)]
        for pair in pairs:
            await_session(*pair)

        sent = {
            (one, other): ask(one, "send", subcluster="room", sizes=SIZES, to=other.peer_id)
            for one, other in pairs
        }
        for member in old + new:
            ask(member, "flush")

        assert {pair: await_series(*pair) for pair in pairs} == sent
