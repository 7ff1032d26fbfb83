"""Checks access tokens for the HTTP service, which therefore needs no secret.

The rules are those of token_check.pxd. A response reveals no more than the node's UDP port does,
so any local user may ask.
"""

import hmac
import ipaddress
import time
from typing import Any

from srpnode.config.schema import Access
from srpnode.core import tokens
from srpnode.core.access_settings import AccessSettings, Issuer
from srpnode.errors import OperatorError


def check(settings: AccessSettings, rules: Access, request: dict[str, Any]) -> dict[str, Any]:
    """Returns the verdict, and the token's expiry or 0. Raises OperatorError.

    request: address, cluster, and with a token its claims, proof and the context of the proof
    """
    try:
        address = ipaddress.ip_address(request["address"])
        cluster = bytes.fromhex(request["cluster"])
    except (KeyError, TypeError, ValueError):
        raise OperatorError("a check needs an address and a cluster ID") from None
    verdict, expires_s = "admitted", 0
    if settings.requires_token and not any(address in prefix for prefix in settings.open_prefixes):
        verdict = "token_missing"
    elif rules.allow_clusters and not cluster.hex().startswith(tuple(rules.allow_clusters)):
        verdict = "cluster"
    if settings.issuers and request.get("claims"):
        on_token, expires_s = _judge_token(settings, request, cluster)
        counts_as_none = verdict == "admitted" and on_token in ("token_invalid", "token_expired")
        verdict = verdict if counts_as_none else on_token
    if verdict == "admitted" and cluster.hex().startswith(tuple(rules.deny_clusters)):
        verdict = "cluster"
    return {"verdict": verdict, "expires_s": expires_s}


def _judge_token(
    settings: AccessSettings, request: dict[str, Any], cluster: bytes
) -> tuple[str, int]:
    try:
        issuer, claims = _verify(settings, request)
    except (KeyError, TypeError, ValueError):
        return "token_invalid", 0
    subject = f"{claims.issuer}:{claims.subject}"
    if subject in settings.revoked or subject in settings.blocked:
        return "token_revoked", 0
    if time.time() >= claims.expires_s:
        return "token_expired", 0
    if issuer.clusters and cluster not in issuer.clusters:
        return "cluster", 0
    return "admitted", claims.expires_s


def _verify(settings: AccessSettings, request: dict[str, Any]) -> tuple[Issuer, tokens.Claims]:
    claims = tokens.read_claims(request["claims"])
    issuer = {each.name: each for each in settings.issuers}[claims.issuer]
    proof = tokens.derive(issuer.secret, request["claims"]).prove(bytes.fromhex(request["context"]))
    if not hmac.compare_digest(proof, bytes.fromhex(request["proof"])):
        raise ValueError("wrong proof")
    return issuer, claims
