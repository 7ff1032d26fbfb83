"""What each test has shown about the conditions. A later run continues from here."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

RESULTS = Path("build/mutants.jsonl")  # within the copy


@dataclass
class Result:
    """The lists hold the numbers of conditions."""

    test: str
    version: str  # the digest of its file
    cpu_s: float
    passes: bool  # with all conditions in place
    decided: list[int]  # their removal changes the path of the test through the core
    noticed: list[int] = field(default_factory=list)
    survived: list[int] = field(default_factory=list)
    survived_alone: list[int] = field(default_factory=list)

    def find_untried(self) -> set[int]:
        return set(self.decided).difference(self.noticed, self.survived) if self.passes else set()


def load(path: Path) -> dict[str, Result]:
    """Returns the last result of each test."""
    lines = path.read_text().splitlines() if path.exists() else []
    return {result.test: result for result in (Result(**json.loads(line)) for line in lines)}


def save(path: Path, results: list[Result], mode: str) -> None:
    with path.open(mode) as file:
        file.writelines(json.dumps(asdict(result)) + "\n" for result in results)


def judge(results: list[Result], count: int) -> list[str]:
    """Returns the verdict on each condition."""
    verdicts = dict.fromkeys(range(count), "unreached")
    verdicts |= {number: "survived" for result in results for number in result.survived}
    verdicts |= {number: "undecided" for result in results for number in result.find_untried()}
    verdicts |= {number: "noticed" for result in results for number in result.noticed}
    return list(verdicts.values())
