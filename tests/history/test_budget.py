"""How addresses share the open rooms and the transfers of a service."""

import contextlib

from srpnode.core.logwire import LogError
from srpnode.history.serving.store import Store

SMALL_SERVER_BYTES = 32_000_000  # of history, on a machine of 512 MB


def take_all(budget, source, amount=1):
    taken = 0
    with contextlib.suppress(LogError):
        while True:
            budget.take(source, amount)
            taken += amount
    return taken


def test_an_address_borrows_rooms_but_leaves_a_quarter_to_others():
    _, rooms = Store(lambda _: 0, SMALL_SERVER_BYTES).budgets

    assert [take_all(rooms, each) for each in (b"a", b"b", b"c")] == [1500, 500, 0]


def test_an_address_borrows_only_the_rooms_that_others_do_not_hold():
    _, rooms = Store(lambda _: 0, SMALL_SERVER_BYTES).budgets
    rooms.take(b"devices", 400)

    assert take_all(rooms, b"dashboard") == 1100
    rooms.release(b"devices", 400)
    assert take_all(rooms, b"dashboard") == 400


def test_transfers_are_not_lent():
    transfers, _ = Store(lambda _: 0).budgets

    assert take_all(transfers, b"a", 1_000_000) == 64_000_000
