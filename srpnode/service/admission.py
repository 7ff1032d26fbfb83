"""Applies the node's access tokens, cluster blocks, quota and bandwidth limit to log and files.

The service has no secret, so the node checks each token. Tunnels are left to the gateway.
"""

import asyncio
import contextlib
import json
import math
import time

from aiohttp import web

from srpnode.config.schema import Config
from srpnode.core.logwire import LogError
from srpnode.core.tokens import EXPLANATIONS, read_claims
from srpnode.history.serving.admission import Admission, Applicant, Grant
from srpnode.history.serving.quota import Quota, source_of
from srpnode.process.access_rules import configured_terms, read_terms
from srpnode.process.gateway import check_path
from srpnode.process.history_clients import HistoryClient
from srpnode.service.allowance import Allowance
from srpnode.service.clients import networks_of
from srpnode.service.connections import client_of, connection_of
from srpnode.service.counts import RefusedError
from srpnode.service.pacer import Pacer

CHECKS_MAX = 4  # at once
CHECK_S = 5.0
SEGMENT_BYTES, HEADER_BYTES = 1448, 52  # of TCP over IPv4 and Ethernet


def describe(grant: Grant, quota: Quota) -> HistoryClient:
    """A client as `srpnode peers` lists it."""
    applicant = grant.applicant
    client = HistoryClient(address=applicant.address, clusters=[applicant.cluster[:8].hex()])
    client["application"] = quota.application.name
    if limit := quota.application.history_source_bytes:
        client["dailyBytes"] = round(quota.used_by(source_of(applicant.address), time.monotonic()))
        client["dailyMaxBytes"] = limit
    is_token_verified = grant.expires_s != math.inf
    if is_token_verified:
        claims = read_claims(applicant.claims)
        client["subject"] = f"{claims.issuer}:{claims.subject}"
        client["expires"] = claims.expires_s
    return client


def _refuse(code: str, verdict: str) -> LogError:
    return LogError(code, EXPLANATIONS[verdict], verdict)


class NodeAdmission(Admission):
    """The configured terms apply until the node has published its own."""

    def __init__(self, config: Config, counts: dict[str, int]) -> None:
        self._config = config
        self._counts = counts
        self._terms = configured_terms(config)
        self._checks = asyncio.Semaphore(CHECKS_MAX)
        self._log_pacer = Pacer()
        self._file_pacer = Pacer()  # files need no token, so they must not delay the log
        self._allowance = Allowance()

    def follow(self, config: Config) -> None:
        """While the node is stopped, its last terms stay."""
        terms = self._terms
        with contextlib.suppress(OSError, ValueError):  # the gateway logs it
            terms = read_terms(config)
        if config.access.require_token:  # the file may be that of an earlier, open node
            terms = terms._replace(tokens="required")
        self.revision += terms != self._terms
        self._config, self._terms = config, terms
        self._log_pacer.set_limit(terms.bytes_per_second)
        self._file_pacer.set_limit(terms.bytes_per_second)

    async def admit(self, applicant: Applicant) -> Grant:
        terms, revision = self._terms, self.revision
        if terms.is_exhausted:
            raise _refuse("quota", "quota")
        verdict, expires_s = "admitted", 0
        if applicant.cluster.hex().startswith(tuple(terms.deny_clusters)):
            verdict = "cluster"
        elif terms.tokens == "required" or (terms.tokens == "optional" and applicant.claims):
            verdict, expires_s = await self._ask_node(applicant)
        if verdict != "admitted":
            raise _refuse("denied", verdict)
        return Grant(applicant, revision, expires_s or math.inf)

    async def _ask_node(self, applicant: Applicant) -> tuple[str, int]:
        request = json.dumps({"command": "check", **applicant._asdict()}, default=bytes.hex)
        try:
            async with asyncio.timeout(CHECK_S), self._checks:
                reader, writer = await asyncio.open_unix_connection(check_path(self._config))
                with contextlib.closing(writer):
                    writer.write(f"{request}\n".encode())
                    result = json.loads(await reader.readline())["result"]
            return result["verdict"], result["expires_s"]
        except (OSError, ValueError, KeyError):
            raise LogError("unavailable", "the node cannot check tokens now; try again") from None

    def count(self, size: int) -> None:
        segments = (size + SEGMENT_BYTES - 1) // SEGMENT_BYTES
        self._counts["carried_bytes"] += size + HEADER_BYTES * segments

    def allow_message(self, size: int) -> bool:
        if self._terms.bytes_per_second and not self._log_pacer.allow(size):
            return False
        self.count(size)
        return True

    async def pace(self, source: bytes, size: int) -> None:
        if await self._log_pacer.wait(source, size):
            self._counts["delayed"] += 1

    async def charge_file(self, request: web.BaseRequest, size: int) -> None:
        """Adds a file to the volume. Raises RefusedError."""
        if self._terms.is_exhausted:
            raise RefusedError("quota")
        source, network = networks_of(client_of(request))
        quota_bytes = self._terms.guarded_quota_bytes
        if quota_bytes and not self._allowance.take(network, size, quota_bytes):
            raise RefusedError("file_quota")
        has_left = connection_of(request).is_closing
        if await self._file_pacer.wait(source, size, has_left):
            self._counts["delayed"] += 1
        self.count(size)
