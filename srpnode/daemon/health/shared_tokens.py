"""Warns before a token expires that many clients share, because that locks them all out.

A token does not say when it was minted. So it counts as long-lived if it is seen with more than
SHORT_S left. Tokens that programs renew last for hours.
"""

import time
from collections import Counter
from collections.abc import Iterable, Iterator

from srpnode.daemon.health.history import Cause
from srpnode.daemon.node.peer_table import Row

DAY_S = 86_400
SHARING_CLIENTS = 5  # fewer may be the devices of one user
SHORT_S = 2 * DAY_S
WARNING_S = 28 * DAY_S  # time to ship an update; a new token of the default 30 days is quiet
HOLD_S = DAY_S  # after it was last shared, because few users are online at night
TOKENS_MAX = 8  # those that expire first stay


class SharedTokens:
    def __init__(self) -> None:
        self._seen: dict[int, tuple[str, float]] = {}  # by expiry: subject, and when it was shared

    def observe(self, peers: Iterable[Row], at_history: Iterable[tuple[int, int]]) -> None:
        """at_history: expiry and number of clients of each token; that file names no subject"""
        now_s = time.time()
        holders = Counter((row["expires"], row["subject"]) for row in peers if "subject" in row)
        holders.update({(expires_s, ""): clients for expires_s, clients in at_history})
        for (expires_s, subject), clients in holders.items():
            is_ending = SHORT_S < expires_s - now_s < WARNING_S or expires_s in self._seen
            if clients >= SHARING_CLIENTS and is_ending:
                known_subject, _ = self._seen.get(expires_s, ("", 0))
                self._seen[expires_s] = known_subject or subject, now_s
        recent = [item for item in sorted(self._seen.items()) if now_s - item[1][1] < HOLD_S]
        self._seen = dict(recent[:TOKENS_MAX])

    def conditions(self) -> Iterator[Cause]:
        for expires_s, (subject, _) in self._seen.items():
            token = f"the token of {subject}" if subject else "a token"
            verb = "expires" if time.time() < expires_s else "has expired"
            date = time.strftime("%Y-%m-%d at %H:%M UTC", time.gmtime(expires_s))
            yield "token_expiring", f"many clients share {token}, which {verb} on {date}"
