"""Pictures of what commands show on a terminal, and pages in a browser."""

import io
import os
import re
import subprocess
from pathlib import Path

from rich.console import Console
from rich.text import Text

from tests.support.servers.command import EXECUTABLE

COLUMNS = 100
ENVIRONMENT = {"COLUMNS": str(COLUMNS), "FORCE_COLOR": "1", "TERM": "xterm-256color"}


def capture(*words: str, through: list[str] | None = None) -> str:
    """What `srpnode WORDS` writes to a terminal, with its colours."""
    command = [*(through or []), EXECUTABLE, *words]
    done = subprocess.run(
        command, env=os.environ | ENVIRONMENT, capture_output=True, text=True, timeout=300
    )
    assert done.stdout, done.stderr
    return done.stdout


def draw(file: Path, title: str, text: str) -> None:
    """Writes the text as SVG. Its font is one that the reader has: nothing is loaded."""
    lines = text.rstrip("\n")
    screen = Console(record=True, width=COLUMNS, file=io.StringIO(), force_terminal=True)
    screen.print(Text.from_ansi(lines))
    picture = screen.export_svg(title=title, unique_id=file.stem)
    file.write_text(re.sub(r"@font-face \{.*?\}", "", picture, flags=re.S))


def photograph(file: Path, page: str, through: list[str]) -> None:
    """Has a browser open a page, and keeps what it shows."""
    window = ["--window-size=900,640", "--hide-scrollbars", f"--screenshot={file}"]
    command = [*through, "chromium", "--headless", "--no-sandbox", "--disable-gpu", *window, page]
    subprocess.run(command, check=True, capture_output=True, timeout=120)
