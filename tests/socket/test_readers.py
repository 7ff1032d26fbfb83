"""Which starts of a device continue each other's reading, in virtual time."""

import pytest

from tests.socket.scenes import DRAW_ID, MODULE
from tests.socket.visits import CONNECT, DAY_S, EMIT_TEN, TEN, list_heard, play_visits
from tests.support.lab.model.populations import Leap
from tests.support.lab.model.runner import RELEASE

pytestmark = [pytest.mark.full, pytest.mark.one_version]

LASTING_KEY = "options.signingKeys = await Encryption.createKeyPair('seed of Bob')\n"
# A letter of USERS is the user of that start, and `-` means that it has no token.
LOG_IN = """
const user = 'USERS'[device.starts]
return connect(options, entries, { token: user === '-' ? undefined : () => mint(user, 3600) })"""
NEW_ID = "if (device.starts > 1) options.peerId = device.id ??= await Encryption.createId()\n"
ANN = EMIT_TEN + "at(8, () => room.emit('photo', 'owed'))"
BOB = "hear('line'); if (start > 1) hear('photo')"
MODULES = pytest.mark.parametrize("first", [MODULE, RELEASE], ids=["current", "upgraded"])


def visit(model, start, visits, bob=BOB, first=MODULE, ann=ANN):
    """The starts up to the first visit have the module `first`."""
    changes = {"reader": {"module": [first] * 2 + [MODULE] * visits}, "leaps": [Leap(18, DAY_S)]}
    run = play_visits(model, ann, bob, range(20, 20 + 7 * visits, 7), start, **changes)
    return {start: sorted(texts) for start, texts in list_heard(run).items()}


@MODULES
@pytest.mark.parametrize(
    "change",
    [
        NEW_ID + CONNECT,
        DRAW_ID + CONNECT,
        "if (device.starts < 2) " + DRAW_ID + CONNECT,
        LOG_IN.replace("USERS", "--bbb"),
        NEW_ID + LOG_IN.replace("USERS", "--bbb"),
    ],
    ids=["new ID", "drawn IDs", "lasting ID", "first token", "both"],
)
def test_a_lasting_key_continues_after_a_new_peer_id_or_its_first_token(model, first, change):
    assert visit(model, LASTING_KEY + change, 3, first=first) == {1: TEN, 2: ["owed"]}


def test_only_the_first_token_of_a_key_takes_its_marks_over_and_only_once(model):
    heard = visit(model, LASTING_KEY + LOG_IN.replace("USERS", "--b-cb"), 5, "hear('line')")

    assert heard == {1: TEN, 3: TEN, 4: TEN}


def test_a_token_takes_over_no_marks_of_another_key(model):
    key = "options.signingKeys = await Encryption.createKeyPair(`seed ${device.starts > 1}`)\n"

    heard = visit(model, key + LOG_IN.replace("USERS", "--bb"), 3, "hear('line')")

    assert heard == {1: TEN, 2: TEN}


@MODULES
@pytest.mark.parametrize("program", [LASTING_KEY, DRAW_ID], ids=["lasting key", "sample"])
def test_a_logout_that_clears_the_storage_brings_the_lines_again_but_no_command(
    model, first, program
):
    """The module stores its visits once more between the logout and the reload."""
    ann = EMIT_TEN + "at(21, () => room.emit('line', 'command', { ttl: 600_000 }))"
    bob = """hear('line')
    if (start === 2) after(3, () => { localStorage.clear(); caughtUp(room) })"""

    heard = visit(model, program + CONNECT, 4, bob, first, ann)

    assert heard == {1: [*TEN, "command"], 3: TEN}


def test_a_logout_that_also_drops_the_token_brings_the_lines_again(model):
    """The rest of that start has no token, and the next login continues it."""
    bob = """hear('line')
    if (start === 1) after(3, () => { localStorage.clear(); setToken(peer, null) })"""
    start = LASTING_KEY + LOG_IN.replace("USERS", "bbbb")

    assert visit(model, start, 3, bob, ann=EMIT_TEN) == {1: TEN, 2: TEN}


def test_a_device_without_local_storage_keeps_its_marks(model):
    start = "if (device.starts === 2) { localStorage.clear(); localStorage.quota = 0 }\n"

    assert visit(model, start + CONNECT, 3, "hear('line')") == {1: TEN}


def test_a_device_without_indexeddb_does_not_get_the_week_at_each_start(model):
    start = "device.storage.indexedDB = undefined\n" + CONNECT

    assert visit(model, start, 2, "hear('line')", ann=EMIT_TEN) == {1: TEN}
