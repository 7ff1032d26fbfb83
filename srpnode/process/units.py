"""Formats numbers for people."""

from srpnode.terminal import amount

__all__ = ["amount", "count", "duration", "plain_count"]


def count(number: int, noun: str) -> str:
    """1 peer, 1,200 peers."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def plain_count(number: int, noun: str) -> str:
    """1 peer, 1200 peers: for the journal, where filters look for digits."""
    return count(number, noun).replace(",", "")


def duration(seconds: float) -> str:
    """1 d 3 h, 5 min, 12 s: two units at most."""
    minutes, s = divmod(int(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    parts = [(hours // 24, "d"), (hours % 24, "h"), (minutes, "min"), (s, "s")]
    while len(parts) > 1 and not parts[0][0]:
        del parts[0]
    return " ".join(f"{count} {unit}" for count, unit in parts[:2] if count) or "0 s"
