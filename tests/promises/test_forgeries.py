"""The server and each client refuse every proof that was made without the right key."""

import pytest

from srpnode import Encryption, KeyPair, mint
from srpnode.core import logwire, tokens
from srpnode.core.logwire import LogError
from srpnode.peer.crypto import sign_whole
from srpnode.peer.wire.ownership import INBOX_KEY, Rule
from tests.promises.scene import DEADLINE, Server, connect
from tests.support.base.coroutines import asynchronous

pytestmark = pytest.mark.xdist_group("promises")
FORGER = Encryption.create_key_pair("forger")
OWNER = Encryption.create_key_pair("owner")
ROOM = Encryption.create_key_pair("room")


def posing_as(keys):
    return KeyPair(keys.public_key, FORGER.private_key)


@pytest.fixture(scope="module")
def private(disk):
    with Server(disk, "[access]", "require_token = true") as running:
        yield running


@pytest.fixture(scope="module")
def genuine_token(private):
    return mint((private.state / "node.secret").read_text().strip(), "alice")


@pytest.fixture(scope="module")
def forged_token():
    return mint("ab" * 32, "alice")


async def refusal_of(request):
    with pytest.raises(LogError) as refusal:
        await request
    return refusal.value.code


@pytest.mark.parametrize("forgery", ["other key", "other connection", "other host"])
@asynchronous
async def test_the_log_opens_no_room_with_a_forged_proof(server, forgery):
    async with connect(server) as client, connect(server) as other:
        genuine = client.prove(ROOM.public_key, ROOM)
        challenge = logwire.room_challenge(client.nonce, client.cluster, ROOM.public_key, "other")
        proof = {
            "other key": client.prove(ROOM.public_key, FORGER),
            "other connection": other.prove(ROOM.public_key, ROOM),
            "other host": sign_whole(challenge, ROOM.private_key).hex(),
        }[forgery]
        room = ROOM.public_key.hex()

        assert await refusal_of(client.ask("open", room=room, proof=proof)) == "denied"
        assert await refusal_of(client.ask("read", room=room)) == "closed"
        await client.ask("open", room=room, proof=genuine)


@pytest.mark.parametrize("role", ["writer", "reader"])
@asynchronous
async def test_the_log_refuses_a_forged_owner(server, role):
    async with connect(server) as client:
        forged = client.open_owned(role, OWNER.public_key, signer=FORGER)

        assert await refusal_of(forged) == "denied"
        await client.open_owned(role, OWNER.public_key, signer=OWNER)


@asynchronous
async def test_the_log_refuses_a_room_under_another_owners_rule(server):
    room_id = logwire.owned_room_id("writer", OWNER.public_key, ROOM.public_key)
    rule = {"role": "writer", "owner": FORGER.public_key.hex(), "key": ROOM.public_key.hex()}
    async with connect(server) as client:
        request = client.ask("open", room=room_id.hex(), proof=client.prove(room_id, ROOM), **rule)

        assert await refusal_of(request) == "denied"


@asynchronous
async def test_the_log_gives_an_owners_rights_to_nobody_else(server):
    async with connect(server) as client:
        feed = await client.open_owned("writer", OWNER.public_key)
        inbox = await client.open_owned("reader", OWNER.public_key)
        cursor = await inbox.append(inbox.make())

        assert await refusal_of(feed.append(feed.make())) == "denied"
        assert await refusal_of(inbox.ask("read")) == "denied"
        assert await refusal_of(inbox.ask("erase", cursor=cursor)) == "denied"


@asynchronous
async def test_the_log_refuses_a_forged_token(private, genuine_token, forged_token):
    async def greet(token):
        async with connect(private, token=tokens.read(token)):
            pass

    assert await refusal_of(greet(forged_token)) == "denied"
    await greet(genuine_token)


def test_a_client_is_told_that_its_token_is_refused(room, private, genuine_token, forged_token):
    def admit(token):
        member = room.member()
        refusal = member.start(application="chat", peers=private.node.query("info"), token=token)
        return refusal or member.ready(timeout=DEADLINE)

    assert admit(forged_token) == "token_invalid"
    assert admit(genuine_token) is None


def test_an_event_under_another_members_key_has_no_author(room):
    forged = room.pack("forged", posing_as(room.owner))
    in_parts = room.pack("forged in parts".ljust(3000), posing_as(room.owner))
    room.append(forged, in_parts, "genuine")

    reader = room.join()
    reader.read()

    assert reader.look(what="authors") == [["genuine", room.owner.public_key.hex()]]


@pytest.mark.parametrize("field", ["message", "usr2", "previous_id"])
def test_an_event_that_a_non_member_has_changed_is_not_delivered(room, field):
    (packet,) = room.pack("changed")
    packet[field] = packet[field][:-1] + bytes([packet[field][-1] ^ 1])

    room.append([packet], "genuine")

    assert room.join().read() == ["genuine"]


def test_a_follower_drops_posts_that_the_owner_has_not_signed(room):
    """The server stores them here, because the connection has the owner's rights."""
    rule = Rule("writer", room.owner.public_key)
    authors = {"stranger": FORGER, "impostor": posing_as(room.owner), "genuine": room.owner}

    room.append(*(room.pack(text, keys, rule) for text, keys in authors.items()), role="writer")

    assert room.join(role="writer").read() == ["genuine"]


def test_an_owner_drops_a_letter_that_somebody_else_claims(room):
    class Stolen(Rule):
        def wrap(self, value, _author):
            return super().wrap(value, OWNER.public_key)

    rule = "reader", room.owner.public_key
    letters = [
        room.pack("claimed", FORGER, Stolen(*rule), INBOX_KEY),
        room.pack("impostor", posing_as(OWNER), Rule(*rule), INBOX_KEY),
        room.pack("genuine", OWNER, Rule(*rule), INBOX_KEY),
    ]

    room.append(*letters, role="reader", name=INBOX_KEY)

    assert room.join(role="reader", is_owner=True).read() == ["genuine"]
