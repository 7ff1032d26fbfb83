"""Tries access tokens and history as a client would, for `srpnode doctor`. Nothing is stored."""

import asyncio
import dataclasses
import os
import time

from srpnode.config import issuers
from srpnode.config.applications import cluster_id
from srpnode.config.schema import Application, Config, Control, Issuer
from srpnode.core import logwire, tokens
from srpnode.daemon.commands import control
from srpnode.daemon.state.issuers import load_secret
from srpnode.peer.crypto import Encryption
from srpnode.peer.delivery.log.connection import Connection
from srpnode.peer.tasks import cancel
from srpnode.peer.transport import web
from srpnode.peer.wire.ownership import Rule
from srpnode.process import gateway

SUBJECT = "doctor"
TOKEN_S = 300


@dataclasses.dataclass
class Room:
    """A room that nobody uses."""

    subcluster_id: bytes
    shared_key: bytes
    rule: Rule | None = None


def mint(config: Config, issuer: Issuer) -> tokens.Token:
    """The token that `srpnode token` would give now. Raises OperatorError."""
    claims = f"{issuer.name}:{int(time.time()) + TOKEN_S}:{SUBJECT}"
    return tokens.derive(load_secret(config, issuer), claims)


def token_for(config: Config, application: Application) -> tokens.Token | None:
    """None if no issuer serves this application. Raises OperatorError."""
    for issuer in issuers.effective(config):
        if application.name in issuer.applications or not issuer.applications:
            return mint(config, issuer)
    return None


def judge_token(config: Config, issuer: Issuer) -> str:
    """The verdict of the running node on a new token. Raises OperatorError."""
    token, context = mint(config, issuer), os.urandom(32)
    own = [cluster_id(each) for each in config.application if each.name in issuer.applications]
    checker = dataclasses.replace(config, control=Control(gateway.check_path(config)))
    answer = control.ask(
        checker,
        "check",
        address="127.0.0.1",
        cluster=own[0] if own else os.urandom(32).hex(),
        claims=token.claims,
        proof=token.prove(context).hex(),
        context=context.hex(),
    )
    # The node takes any token if it has no issuer yet.
    is_ignored = answer["verdict"] == "admitted" and not answer["expires_s"]
    return "token_invalid" if is_ignored else str(answer["verdict"])


async def read_history(
    url: str, host: str, application: Application, token: tokens.Token | None
) -> None:
    """Reads an empty room, which involves proxy, service, node and engine. Raises NetworkError."""

    async def read() -> None:
        key = os.urandom(32)
        await connection.greet(token)
        room = Room(Encryption.create_key_pair(key).public_key, key)
        await connection.request(room, {"op": "back", "limit": 1})

    dial = web.websocket(url, "/srp/log", logwire.SUBPROTOCOL, logwire.RESPONSE_BYTES_MAX)
    async with dial as socket:
        connection = Connection(socket, bytes.fromhex(cluster_id(application)), host)
        work = read(), connection.receive(), connection.transmit(), connection.watch()
        tasks = [*map(asyncio.create_task, work)]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            next(task for task in tasks if task in done).result()
        finally:
            connection.close()
            await cancel(tasks)
