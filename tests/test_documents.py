"""The threat model names defences that exist. tests/cli/test_manual.py checks its links."""

import re
from pathlib import Path

from tools.pictures import figures, speeds

ROOT = Path(__file__).parents[1]
CODE = {".c", ".h", ".py", ".pxd", ".pyx"}


def test_each_name_in_the_threat_model_exists() -> None:
    files = [
        path
        for folder in ("cext", "fuzz", "srpnode", "tests")
        for path in (ROOT / folder).rglob("*")
        if path.suffix in CODE
    ]
    words = {path: set(re.findall(r"\w+", path.read_text(encoding="utf-8"))) for path in files}
    existing = {path.stem for path in files}.union(*words.values())
    keys = re.findall(r"\w+", (ROOT / "conf/srpnode.toml").read_text("utf-8"))

    quoted = " ".join(re.findall(r"`([^`]+)`", (ROOT / "docs/threats.md").read_text("utf-8")))
    names = {name for name in re.findall(r"\w+", quoted) if "_" in name}
    owned = re.findall(r"(\w+)\.(\w{4,})", quoted)  # module.function or section.key

    assert "peers_per_address" in names
    assert not names - existing
    for module, name in owned:
        places = [keys, *(words[path] for path in files if path.stem == module)]
        assert any(name in place for place in places), f"{module}.{name}"


def test_the_speed_table_shows_the_data_of_its_chart():
    table = speeds.format_table(figures.load("speed"))

    assert table in speeds.PAGE.read_text("utf-8")
