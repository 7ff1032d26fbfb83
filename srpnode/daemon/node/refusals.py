"""Logs whose access token was refused, and why. The claims are public; the key is never seen."""

import math
import time

from srpnode.core import tokens
from srpnode.process import journal
from srpnode.process.journal import Journal

REASONS = {
    "token_missing": "it has no access token",
    "token_invalid": "its token was not minted with the secret of one of this server's issuers",
    "token_expired": "its token expired {} ago, by this server's clock",
    "token_revoked": "its subject is revoked or blocked",
    "subject_peers": "its subject has reached issuer.peers_per_subject",
}
# The address in such a proof may be an attacker's, so the text does not show it.
MISADDRESSED = (
    "its proof was made for an address or port that this server does not know as its own. "
    "If this server is behind a NAT, set `advertise` to its public address. "
    "Otherwise another host has forwarded the proof, as after a false DNS answer"
)
SOCKET_REMEDY = ". If it is a Socket program, pass `token` to connect() of socket-relay.js"
UNPROVEN_LINES = 16  # a minute for each reason: anybody can cause these
UNITS_S = {"days": 86_400, "hours": 3_600, "minutes": 60, "s": 1}
GRACE_S = 5.0
HELD_MAX = 1_024  # further refusals are logged at once


class MissingTokens:
    """Logs a client without a token only if it does not show one soon.

    A client may respond to the first challenge before its function has fetched the token.
    """

    def __init__(self, log: Journal) -> None:
        self._log = log
        # By endpoint: when the line is due, and its remedy.
        self._held: dict[tuple[str, int], tuple[float, str]] = {}

    def hold(self, address: str, port: int, is_reference: bool = False) -> None:
        remedy = SOCKET_REMEDY if is_reference else ""
        if len(self._held) < HELD_MAX:
            self._held.setdefault((address, port), (time.monotonic() + GRACE_S, remedy))
        else:
            log_refusal(self._log, "token_missing", "", address, remedy)

    def forget(self, address: str, port: int) -> None:
        self._held.pop((address, port), None)

    def flush(self, until_s: float = math.inf) -> None:
        for (address, port), (due_s, remedy) in list(self._held.items()):
            if due_s <= until_s:
                self.forget(address, port)
                log_refusal(self._log, "token_missing", "", address, remedy)


def log_refusal(
    log: Journal, verdict: str, claims: str, address: str, remedy: str = "", *, cause: str = ""
) -> bool:
    """Returns False, and logs nothing, if the verdict is not about a token.

    cause: replaces the verdict's usual reason
    """
    if verdict not in REASONS:
        return False
    try:
        issuer, name, expires_s = tokens.read_claims(claims)
        subject = f"{issuer}:{name}"
    except ValueError:
        subject = ""
        expires_s = 0
    is_proven = verdict not in ("token_missing", "token_invalid")
    if is_proven:
        who = subject
    elif subject:
        who = f"a client that claims to be {subject}"
    else:
        who = "a client"
    where = log.addresses.show(address)
    reason = cause or REASONS[verdict].format(_describe(time.time() - expires_s))
    source = subject if is_proven or cause else hash(address) % UNPROVEN_LINES
    log.write(
        journal.TOKEN,
        f"refused {who} at {where}: {reason}{remedy}",
        source=f"{verdict} {source}",
        fields={"subject": subject, "address": where, "reason": verdict},
    )
    return True


def _describe(age_s: float) -> str:
    unit = next((name for name, size_s in UNITS_S.items() if age_s >= 2 * size_s), "s")
    return f"{age_s / UNITS_S[unit]:.0f} {unit}"
