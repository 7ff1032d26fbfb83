"""The committed configuration file is what the schema says, and means the defaults."""

import re
from pathlib import Path

from docs import configuration
from srpnode.config import load as config
from srpnode.config import schema
from srpnode.config.keys import entries, keys
from srpnode.config.values import convert

ROOT = Path(__file__).parents[2]


def test_committed_configuration_is_generated() -> None:
    assert (ROOT / "conf/srpnode.toml").read_text() == configuration.configuration_text()


def test_the_file_as_installed_means_the_defaults(tmp_path: Path) -> None:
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
