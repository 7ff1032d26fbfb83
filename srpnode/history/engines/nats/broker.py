"""The connection to NATS: credentials, TLS, and JetStream requests that outlast an election.

Reads go to a stream's leader, because a direct get may come from a replica that lags.
Polling uses direct gets, because NATS copies each request for a leader to all its servers.

A leader that was cut off goes on responding for some seconds, with what it had, and the first
response always wins. So a certain read comes after a write that changes nothing. Only the true
leader can commit that, and its messages depose any other. Because a server that has just returned
may respond before it has handled them, both steps are done twice, and the newer result counts.
"""

import asyncio
import json
import random
import ssl
import time
from base64 import b64decode
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple

from nats.aio.client import Client
from nats.aio.subscription import Subscription
from nats.errors import Error as NatsError

from srpnode import parse
from srpnode.config import secret_files
from srpnode.config.schema import History
from srpnode.errors import OperatorError
from srpnode.history.engine import EngineError, OnCrash

ATTEMPT_S = 2
PATIENCE_S = 12.0  # an election takes up to 9 s
PAUSE_S = 0.2
CONFLICT_PAUSE_S = 0.005
REQUESTS_MAX = 256
CERTAIN_ROUNDS = 2
PURGE_NOTHING = b'{"filter": "srp.nothing", "seq": 2}'
# Error codes of JetStream.
NO_LEADER = 10008
NO_MESSAGE = 10037
NO_STREAM = 10059
CONFLICTS = {10071, 10158, 10164}  # another message came first, or is being replicated
TOO_FEW_SERVERS = {10005, 10074}
NO_SPACE = {10002, 10023}  # in the account, or on the server
SPACE_REMEDY = "raise max_file_store, or remove old events with `history purge --older-than`"

Json = dict[str, Any]


class NoSpaceError(EngineError):
    """NATS refuses every message until something is removed."""


class Source(Enum):
    """Who may respond to a read. Each costs more than the one before."""

    REPLICA = auto()
    LEADER = auto()  # also a deposed one
    TRUE_LEADER = auto()


class Message(NamedTuple):
    subject: str
    sequence: int
    time: str  # RFC 3339
    data: bytes


class Broker:
    """Raises EngineError."""

    def __init__(self, settings: History, on_crash: OnCrash | None = None) -> None:
        self._on_crash = on_crash
        self._settings = settings
        self._client: Client | None = None
        self._problem = "no response"
        self._slots = asyncio.Semaphore(REQUESTS_MAX)
        self._watchers: dict[str, Callable[[Message | None], None]] = {}
        self._subscriptions: dict[str, Subscription] = {}
        self._subscribing = asyncio.Lock()

    async def connect(self) -> None:
        """Does nothing while the client is connected or still reconnects by itself."""
        if self._client and not self._client.is_closed:
            return
        client = Client()
        try:
            await client.connect(
                self._settings.engine.split(","),
                name="srpnode",
                dont_randomize=True,
                error_cb=self._note_error,
                reconnected_cb=self.notify_all,
                max_reconnect_attempts=2,
                reconnect_time_wait=1,
                ping_interval=ATTEMPT_S,
                flush_timeout=ATTEMPT_S,
                **self._read_credentials(),
            )
        except (NatsError, OSError):
            key = "credentials_file" if "Authorization" in self._problem else "engine"
            key = "ca_file" if "certificate" in self._problem else key
            problem = self._problem.removeprefix("nats: ")
            raise EngineError(f"cannot connect to NATS: {problem}; check history.{key}") from None
        self._client = client
        self._subscriptions = {}
        for subject in list(self._watchers):
            await self._update_subscription(subject)
        await self.notify_all()

    @property
    def version(self) -> tuple[int, ...]:
        """Of the server that we are connected to. Empty if it is unknown."""
        if self._client and self._client.is_connected:
            with suppress(ValueError):
                version = self._client.connected_server_version
                return version.major, version.minor, version.patch
        return ()

    async def close(self) -> None:
        if self._client:
            with _trying():
                await self._client.close()

    async def watch(self, subject: str, notify: Callable[[Message | None], None] | None) -> None:
        if notify:
            self._watchers[subject] = notify
        else:
            self._watchers.pop(subject, None)
        await self._update_subscription(subject)

    async def announce(self, subject: str) -> None:
        """Notifies the watchers of a subject in all processes, with best effort."""
        if self._client:
            with _trying():
                await self._client.publish(subject)

    async def call(self, verb: str, request: Json, absent: int = 0) -> Json:
        """Calls the stream API. The error code `absent` gives an empty result."""
        ask = partial(_ask, f"$JS.API.STREAM.{verb}", json.dumps(request).encode(), None)
        return await self._request(ask, {absent})

    async def call_certain(self, verb: str, request: Json, absent: int = 0) -> Json:
        """Like call(), for a read of one stream whose result must not be stale."""
        return await self._request(partial(_ask_true_leader, verb, request), {absent})

    async def attempt(self, verb: str, request: Json) -> Json:
        """Calls the stream API once. Returns JetStream's error, which is empty after a success."""
        if self._client and self._client.is_connected:
            with _trying():
                data = json.dumps(request).encode()
                reply = await self._client.request(f"$JS.API.STREAM.{verb}", data, ATTEMPT_S)
                error: Json = json.loads(reply.data).get("error", {})
                if error.get("err_code") != NO_LEADER:
                    return error
        raise EngineError("JetStream does not respond")

    async def get(self, stream: str, certain: bool = False, **selector: object) -> Message | None:
        call = self.call_certain if certain else self.call
        if found := (await call(f"MSG.GET.{stream}", selector, NO_MESSAGE)).get("message"):
            data = b64decode(found.get("data", ""))
            return Message(found["subject"], found["seq"], found["time"], data)
        return None

    async def find(self, stream: str, **selector: object) -> Message | None:
        """Like get(), but None is always certain."""
        return await self.get(stream, False, **selector) or await self.get(stream, True, **selector)

    async def find_next(self, stream: str, after: int, subject: str) -> Message | None:
        return await self.find(stream, seq=after + 1, next_by_subj=subject)

    async def get_next(self, stream: str, after: int, subject: str) -> Message | None:
        return await self.get(stream, seq=after + 1, next_by_subj=subject)

    async def get_last(self, stream: str, subject: str, source: Source) -> Message | None:
        if source is Source.REPLICA and self._client and self._client.is_connected:
            with _trying():
                direct = f"$JS.API.DIRECT.GET.{stream}.{subject}"
                reply = await self._client.request(direct, timeout=ATTEMPT_S)
                headers = reply.headers or {}
                if sequence := headers.get("Nats-Sequence"):
                    return Message(subject, int(sequence), "", reply.data)
                if headers.get("Status") == "404":
                    return None
        return await self.get(stream, source is Source.TRUE_LEADER, last_by_subj=subject)

    async def publish(
        self,
        subject: str,
        data: bytes,
        after: int | None = None,
        start: str = "",
        is_strict: bool = False,
    ) -> int:
        """Returns the message's sequence, or 0 if the subject's last sequence was not `after`.

        Rivals for the first message of a subject pass the same `start`, which is never used again.
        A repeated attempt can lose against its own original. `is_strict` raises EngineError then,
        so that 0 proves that the message is not stored.
        """
        attempts = 0

        def ask(client: Client) -> Awaitable[Json]:
            nonlocal attempts
            attempts += 1
            return _ask(subject, data, headers or None, client)

        headers = {} if after is None else {"Nats-Expected-Last-Subject-Sequence": str(after)}
        if after or start:
            # NATS 2.9 compares the sequence before it replicates, so two concurrent messages can
            # both pass. It recognises a repeated ID afterwards, which lets only one of them in.
            headers["Nats-Msg-Id"] = str(after or f"{subject}.{start}")
        response = await self._request(ask, CONFLICTS)
        if response and not response.get("duplicate"):
            return int(response["seq"])
        if is_strict and attempts > 1:
            raise EngineError("JetStream did not confirm a message in time")
        await asyncio.sleep(random.uniform(0, CONFLICT_PAUSE_S))
        return 0

    async def _request(self, ask: Callable[[Client], Awaitable[Json]], absent: set[int]) -> Json:
        start_s = time.monotonic()
        while (waited_s := time.monotonic() - start_s) < PATIENCE_S:
            if self._client and self._client.is_connected:
                with _trying():
                    async with self._slots:
                        if time.monotonic() - start_s > PATIENCE_S:
                            break
                        response = await ask(self._client)
                    if not (error := response.get("error")):
                        return response
                    if error.get("err_code") in absent:
                        return {}
                    if error.get("err_code") != NO_LEADER:
                        raise _explain(error)
            elif waited_s > 2 * ATTEMPT_S:
                raise EngineError("not connected to NATS")
            await asyncio.sleep(PAUSE_S)
        raise EngineError("JetStream does not respond: it is disabled, or most servers are down")

    async def _update_subscription(self, subject: str) -> None:
        async with self._subscribing:
            with _trying():  # connect() subscribes again
                if subject not in self._watchers:
                    if subject in self._subscriptions:
                        await self._subscriptions.pop(subject).unsubscribe()
                elif self._client and subject not in self._subscriptions:
                    subscription = await self._client.subscribe(subject, cb=self._notify)
                    self._subscriptions[subject] = subscription

    async def _notify(self, notice: Any) -> None:
        if notify := self._watchers.get(notice.subject):
            with self._reporting():
                sequence = int((notice.headers or {}).get("Nats-Sequence", 0))
                notify(Message(notice.subject, sequence, "", notice.data) if sequence else None)
                return
            with self._reporting():  # the notice has failed, so its readers must read the room
                notify(None)

    async def notify_all(self) -> None:
        for notify in self._watchers.values():
            with self._reporting():
                notify(None)

    @contextmanager
    def _reporting(self) -> Iterator[None]:
        """nats-py would take the exception of a callback for a problem of the connection."""
        try:
            yield
        except Exception as error:
            if not self._on_crash:
                raise
            self._on_crash(error)

    async def _note_error(self, error: Exception) -> None:
        is_refused = isinstance(error, ConnectionRefusedError)  # its text varies with the server
        self._problem = "connection refused" if is_refused else str(error) or "no response"

    def _read_credentials(self) -> Json:
        settings = self._settings
        path = ""
        options: Json = {}
        try:
            if path := settings.credentials_file:
                data = secret_files.read(path, "srpnode-http", may_be_exposed=True)
                user, colon, password = parse.file_text(data).strip().partition(":")
                options = {"user": user, "password": password} if colon else {"token": user}
            if (path := settings.ca_file) or settings.certificate_file or "tls:" in settings.engine:
                options["tls"] = ssl.create_default_context(cafile=path or None)
                # Python 3.13 would refuse an authority that nats-server and curl accept.
                options["tls"].verify_flags &= ~ssl.VERIFY_X509_STRICT
            if path := settings.certificate_file:
                options["tls"].load_cert_chain(path, password="")
        except OperatorError as error:
            raise EngineError(str(error)) from None
        except (OSError, UnicodeError) as error:
            reason = getattr(error, "strerror", "not text")
            raise EngineError(f"cannot read {path}: {reason}") from None
        return options


async def _ask(subject: str, data: bytes, headers: dict[str, str] | None, client: Client) -> Json:
    reply = await client.request(subject, data, ATTEMPT_S, False, headers)
    response: Json = json.loads(reply.data)
    return response


async def _ask_true_leader(verb: str, request: Json, client: Client) -> Json:
    """One attempt. After a timeout, the leader may have changed since the write."""
    stream = verb.rpartition(".")[2]
    responses = []
    for _ in range(CERTAIN_ROUNDS):
        written = await _ask(f"$JS.API.STREAM.PURGE.{stream}", PURGE_NOTHING, None, client)
        if "error" in written:
            return written
        response = await _ask(f"$JS.API.STREAM.{verb}", json.dumps(request).encode(), None, client)
        if "error" in response and response["error"].get("err_code") != NO_MESSAGE:
            return response
        responses.append(response)
    return max(responses, key=_newest_sequence)


def _newest_sequence(response: Json) -> int:
    """Of a message, or of a stream's state."""
    if "state" in response:
        return int(response["state"]["last_seq"])
    return int(response.get("message", {}).get("seq", 0))


@contextmanager
def _trying() -> Iterator[None]:
    """Ignores the errors of nats-py, and raises a cancellation that it has swallowed.

    It does so while it flushes, and before Python 3.12 also if a response comes at the same time.
    """
    task = asyncio.current_task()
    assert task is not None
    cancellations = task.cancelling()
    with suppress(NatsError, OSError):
        yield
    if task.cancelling() > cancellations:
        raise asyncio.CancelledError


def _explain(error: Json) -> EngineError:
    if error.get("err_code") in NO_SPACE:
        return NoSpaceError(f"NATS is full; {SPACE_REMEDY}")
    remedy = "see the log of nats-server"
    if error.get("err_code") in TOO_FEW_SERVERS:
        remedy = "start more NATS servers, or lower history.replicas"
    return EngineError(f"NATS: {error.get('description')}; {remedy}")
