"""The committed configuration file is what the schema says, and means the defaults."""

import re
from pathlib import Path

import pytest

from docs import configuration
from srpnode.config import load as config
from srpnode.config import schema
from srpnode.config.keys import entries, keys
from srpnode.config.values import convert

ROOT = Path(__file__).parents[2]
INITIAL = (ROOT / "conf/initial.toml").read_text()
SNIPPETS = {
    f"{path.name}-{number}": snippet
    for path in sorted(ROOT.glob("docs/*/*.md"))
    for number, snippet in enumerate(re.findall(r"```toml\n(.*?)```", path.read_text(), re.S))
}


def test_committed_configuration_is_generated() -> None:
    assert (ROOT / "conf/srpnode.toml").read_text() == configuration.configuration_text()


def test_the_list_of_all_keys_means_the_defaults(tmp_path: Path) -> None:
    path = tmp_path / "srpnode.toml"
    path.write_text(configuration.configuration_text())
    assert config.load(str(path)).config == schema.Config(listen=schema.default_listen())


def test_every_key_without_its_comment_sign_means_the_same(tmp_path: Path) -> None:
    path = tmp_path / "srpnode.toml"
    path.write_text(re.sub(r"^#(?=[a-z\[])", "", configuration.configuration_text(), flags=re.M))
    loaded = config.load(str(path)).config
    assert loaded == schema.Config(listen=schema.default_listen())
    everything = re.sub(r"^##?(?=[a-z\[])", "", configuration.configuration_text(), flags=re.M)
    path.write_text(everything)
    assert [peer.address for peer in config.load(str(path)).config.peer] == ["203.0.113.9"]


def load_text(path: Path, text: str) -> config.Loaded:
    path.write_text(text)
    return config.load(str(path))


def test_the_installed_file_fits_on_a_screen_and_means_the_defaults(tmp_path: Path) -> None:
    assert len(INITIAL.splitlines()) <= 24
    assert max(map(len, INITIAL.splitlines())) <= 80
    assert load_text(tmp_path / "a", INITIAL).config == load_text(tmp_path / "a", "").config


def test_the_keys_of_the_installed_file_work_without_their_comment_sign(tmp_path: Path) -> None:
    loaded = load_text(tmp_path / "a", re.sub(r"(?m)^#(?=\S)", "", INITIAL))

    assert loaded.warnings == ()
    assert [(each.name, each.history) for each in loaded.config.application] == [("hello", "7d")]
    assert '"hello"' in (ROOT / "README.md").read_text()
    assert loaded.config.access.require_token
    assert loaded.config.limits.volume_bytes_per_month == 10**12


@pytest.mark.parametrize("snippet", SNIPPETS.values(), ids=SNIPPETS)
def test_each_snippet_of_the_manual_can_be_appended_to_it(tmp_path: Path, snippet: str) -> None:
    path = tmp_path / "a"
    assert load_text(path, INITIAL + snippet).config == load_text(path, snippet).config


def test_every_default_passes_its_own_check() -> None:
    config = schema.Config(listen=schema.default_listen())
    tables = [
        config,
        config.listen[0],
        *(getattr(config, item.name) for item in entries(schema.Config) if not item.array),
    ]
    checked = 0
    for table in tables:
        if hasattr(table, "__dataclass_fields__"):
            for entry, known in keys(type(table)):
                assert known.doc.endswith("."), entry.name
                default = getattr(table, entry.name)
                assert convert(entry, known, default) == default, entry.name
                checked += 1
    assert checked > 40
