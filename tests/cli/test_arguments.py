"""Options may stand between the arguments of a command, on every version of Python."""

from pathlib import Path

import pytest

from srpnode.cli.grammar import COMMANDS
from srpnode.cli.main import parse_words

ROOM = "--cluster demo --subcluster a-secret-of-enough-length --lan"


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("peers A --json B", {"peer": "A", "other": "B", "json": True}),
        ("peers --json A -c FILE B", {"peer": "A", "other": "B", "config": "FILE"}),
        ("peers A --json", {"peer": "A", "other": None}),
        ("history import -c CONFIG FILE", {"action": "import", "file": Path("FILE")}),
        ("history export --json -", {"file": Path("-")}),
        (f"publish news {ROOM} hello", {"event": "news", "data": "hello"}),
        (f"publish news {ROOM} -5", {"data": "-5"}),
        (f"publish news {ROOM} -- --hello", {"data": "--hello"}),
        # The parse_intermixed_args() of Python 3.11 refuses these two.
        (f"publish {ROOM} -- news --hello", {"event": "news", "data": "--hello"}),
        (f"publish news {ROOM} -1e-5", {"data": "-1e-5"}),
    ],
)
def test_an_argument_may_follow_an_option(words, expected):
    options = parse_words(words.split())

    assert {name: getattr(options, name) for name in expected} == expected


@pytest.mark.parametrize(
    ("words", "refused"),
    [
        ("peers A --json B C", "C"),
        ("peers A B --json C", "C"),
        ("peers A --jsno", "--jsno"),
        ("history export --json ---json", "---json"),
    ],
)
def test_a_further_word_is_refused(capsys, words, refused):
    with pytest.raises(SystemExit, match="2"):
        parse_words(words.split())

    assert capsys.readouterr().err.endswith(f"unrecognized arguments: {refused}\n")


def test_no_words_list_the_commands(capsys):
    with pytest.raises(SystemExit) as ended:
        parse_words([])

    listed = capsys.readouterr().err
    assert ended.value.code == 2
    assert all(f"\n  {name} " in listed for name in COMMANDS)
