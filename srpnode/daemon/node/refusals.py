"""Logs and remembers who was refused, and why. A token's claims are public; its key is never seen.

A client may show a good token just after a missing or expired one, as after a reload or a sleep.
So such a refusal counts only if the client is not admitted within GRACE_S.
"""

import math
import time
from collections import OrderedDict
from typing import NamedTuple

from srpnode.core import tokens
from srpnode.daemon.status import RefusalStatus
from srpnode.process import journal
from srpnode.process.journal import Journal

REASONS = {
    "token_missing": "it has no access token",
    "token_invalid": "its token was not minted with the secret of one of this server's issuers",
    "token_expired": "its token expired {} ago, by this server's clock",
    "token_revoked": "its subject is revoked or blocked",
    "subject_peers": "its subject has reached issuer.peers_per_subject",
}
UNPROVEN = ("token_missing", "token_invalid")  # anybody can claim any subject
PASSING = ("token_missing", "token_expired")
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
HELD_MAX = 1_024  # further refusals count at once
RECENT_S = 600
ADDRESSES_MAX = 1_000  # for each reason; the latest stay
SUBJECTS_SHOWN = 3

Client = tuple[str, int | str]  # its address, and its port or, at history, its subject


class Refused(NamedTuple):
    """One refusal. The reason is the name of its counter, without "drop_"."""

    reason: str
    address: str = ""  # empty if only the counter tells of it
    claims: str = ""
    is_reference: bool = False
    is_misaddressed: bool = False

    @property
    def is_about_token(self) -> bool:
        return self.reason in REASONS

    @property
    def subject(self) -> str:
        """Empty unless the client has proved it."""
        return "" if self.reason in UNPROVEN else name_subject(self.claims)

    def explain(self) -> str:
        """Only for a refusal that is about a token."""
        if self.is_misaddressed:
            return MISADDRESSED
        if self.reason == "token_expired":
            age_s = time.time() - tokens.read_claims(self.claims).expires_s
            return REASONS[self.reason].format(_describe(age_s))
        needs_module = self.is_reference and self.reason == "token_missing"
        return REASONS[self.reason] + (SOCKET_REMEDY if needs_module else "")


class Refusals:
    """Those of all identities, and of history."""

    def __init__(self, log: Journal) -> None:
        self._log = log
        self._held: dict[Client, tuple[float, Refused]] = {}  # with the time when each counts
        # By reason and address, the oldest first.
        self._recent: dict[str, OrderedDict[str, tuple[float, Refused]]] = {}

    def note(self, refused: Refused, client: Client | None = None) -> None:
        """client: who may still be admitted; None if the refusal counts at once"""
        if client and refused.reason in PASSING and len(self._held) < HELD_MAX:
            due_s, _ = self._held.get(client, (time.monotonic() + GRACE_S, None))
            self._held[client] = due_s, refused
            return
        if client:
            self.cancel(client)
        by_address = self._recent.setdefault(refused.reason, OrderedDict())
        by_address[refused.address] = time.monotonic(), refused
        by_address.move_to_end(refused.address)
        if len(by_address) > ADDRESSES_MAX:
            by_address.popitem(last=False)
        if refused.is_about_token:
            self._write(refused)

    def cancel(self, client: Client) -> None:
        self._held.pop(client, None)

    def flush(self, now_s: float = math.inf) -> None:
        """Counts the refusals that are due, and forgets old ones."""
        for client, (due_s, refused) in list(self._held.items()):
            if due_s <= now_s:
                self.cancel(client)
                self.note(refused)
        for by_address in self._recent.values():
            while by_address and next(iter(by_address.values()))[0] < now_s - RECENT_S:
                by_address.popitem(last=False)

    def find(self, address: str) -> Refused | None:
        """The last recent refusal of a token from this address."""
        tables = (self._recent.get(reason, OrderedDict()) for reason in REASONS)
        found = [table[address] for table in tables if address in table]
        return max(found)[1] if found else None

    def summarize(self) -> list[RefusalStatus]:
        """One row for each recent reason, the latest first."""
        rows = []
        for reason, by_address in self._recent.items():
            if entries := [*reversed(by_address.values())]:
                subjects = dict.fromkeys(each.subject for _, each in entries if each.subject)
                row = RefusalStatus(
                    reason=reason,
                    addresses=len(by_address.keys() - {""}),
                    subjects=[*subjects][:SUBJECTS_SHOWN],
                    age_s=round(time.monotonic() - entries[0][0]),
                )
                rows.append(row)
        return sorted(rows, key=lambda row: row["age_s"])

    def _write(self, refused: Refused) -> None:
        claimed = name_subject(refused.claims)
        stranger = f"a client that claims to be {claimed}" if claimed else "a client"
        where = self._log.addresses.show(refused.address)
        is_proven = refused.subject or refused.is_misaddressed
        source = claimed if is_proven else hash(refused.address) % UNPROVEN_LINES
        self._log.write(
            journal.TOKEN,
            f"refused {refused.subject or stranger} at {where}: {refused.explain()}",
            source=f"{refused.reason} {source}",
            fields={"subject": claimed, "address": where, "reason": refused.reason},
        )


def name_subject(claims: str) -> str:
    """ISSUER:SUBJECT, or "" if the claims are malformed."""
    try:
        issuer, name, _ = tokens.read_claims(claims)
    except ValueError:
        return ""
    return f"{issuer}:{name}"


def _describe(age_s: float) -> str:
    unit = next((name for name, size_s in UNITS_S.items() if age_s >= 2 * size_s), "s")
    return f"{age_s / UNITS_S[unit]:.0f} {unit}"
