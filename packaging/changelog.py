"""Prints CHANGELOG.md as debian/changelog.

An unreleased version contains the time of the last commit, so that apt upgrades to a later build.
"""

import re
import shutil
import subprocess
import textwrap
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from pathlib import Path

ROOT = Path(__file__).parents[1]
MAINTAINER = "The srpnode authors <authors@srpnode.example>"
RELEASE = re.compile(
    r"^## (Unreleased|(?P<version>\S+) \((?P<date>\S+)\))\n(?P<text>.*?)(?=^## |\Z)", re.M | re.S
)


def current_version() -> str:
    """The one that srpnode/__init__.py names."""
    found = re.search(r'^__version__ = "(.+)"$', (ROOT / "srpnode/__init__.py").read_text(), re.M)
    assert found is not None
    return found[1]


def last_commit() -> datetime:
    """Its time, or now outside of a repository."""
    if not shutil.which("git"):
        return datetime.now(UTC)
    done = subprocess.run(
        ["git", "log", "-1", "--format=%ct"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    return datetime.fromtimestamp(int(done.stdout), UTC) if done.stdout else datetime.now(UTC)


def version_and_date(release: re.Match[str], released: set[str]) -> tuple[str, datetime]:
    """Those of one section. Debian sorts ~ before a release and + after it."""
    if release["date"]:
        day = datetime.fromisoformat(release["date"]).replace(tzinfo=UTC)
        earlier_that_day = release.string.count(f"({release['date']})\n", release.end())
        return release["version"], day + timedelta(minutes=earlier_that_day)  # lintian wants order
    version, date = current_version(), last_commit()
    return f"{version}{'+' if version in released else '~'}{date:%Y%m%d%H%M%S}", date


def entry(release: re.Match[str], released: set[str]) -> str:
    """One section as Debian writes it."""
    version, date = version_and_date(release, released)
    changes = re.findall(r"^\* (.*?)(?=\n\* |\n\n|\Z)", release["text"].strip(), re.M | re.S)
    wrapper = textwrap.TextWrapper(
        78, initial_indent="  * ", subsequent_indent="    ", break_on_hyphens=False
    )
    lines = [wrapper.fill(" ".join(change.split())) for change in changes or ["No changes yet."]]
    heading = f"srpnode ({version}) unstable; urgency=medium"
    return "\n".join([heading, "", *lines, "", f" -- {MAINTAINER}  {format_datetime(date)}", ""])


if __name__ == "__main__":
    sections = list(RELEASE.finditer((ROOT / "CHANGELOG.md").read_text()))
    released = {section["version"] for section in sections}
    print("\n".join(entry(section, released) for section in sections))
