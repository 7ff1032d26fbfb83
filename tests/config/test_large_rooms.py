"""The defaults for large rooms give way to the limits that an operator has set."""

import pytest

from srpnode.config.load import load


@pytest.mark.parametrize(
    ("text", "members", "sessions"),
    [
        ("", 128, 128),
        ("[limits]\nintroductions = 16", 33, 128),
        ("[limits]\nintroductions = 64", 129, 128),
        ("[limits]\nintroductions = 4\nroom_members = 70", 70, 128),
        ("[web]\nsessions_per_address = 64", 128, 64),
        ("[web]\nsessions = 128", 128, 64),
        ("[web]\nsessions_per_prefix = 100", 128, 64),
        ("[web]\nmemory_bytes = 10_000_000", 128, 64),
        ("[web]\nsessions = 200\nsessions_per_address = 128", 128, 128),
    ],
)
def test_a_set_limit_keeps_its_effect(tmp_path, text, members, sessions):
    (tmp_path / "srpnode.toml").write_text(text)
    config = load(str(tmp_path / "srpnode.toml")).config
    assert (config.limits.room_members, config.web.sessions_per_address) == (members, sessions)


@pytest.mark.parametrize(
    ("limits", "members"),
    [
        ("", 129),
        ("introductions = 16", 33),
        ("introductions = 4\nroom_members = 70", 9),
        ("introductions = 4\nreference_members = 70", 70),
    ],
)
def test_a_set_number_of_introductions_also_limits_reference_peers(tmp_path, limits, members):
    (tmp_path / "srpnode.toml").write_text(f"[limits]\n{limits}")
    assert load(str(tmp_path / "srpnode.toml")).config.limits.reference_members == members
