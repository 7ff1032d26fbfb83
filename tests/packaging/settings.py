"""A configuration, generated from the schema, that changes every key that needs a restart."""

from srpnode.config import write
from srpnode.config.keys import entries
from srpnode.config.schema import Config, default_listen

NATS_FILE = "/etc/srpnode-nats.secret"
# The values that cannot be derived from the default. Paths stay inside the sandbox of their user.
GIVEN = {
    "state_dir": "/var/lib/srpnode/other",
    "listen.name": "other",
    "listen.address": "127.0.0.1",
    "listen.address6": "::1",
    "listen.port": 4512,
    "listen.probe_port": 4514,
    "cache.max_bytes": 20_000_000,
    "history.engine": "nats://127.0.0.1:4222",
    "history.credentials_file": NATS_FILE,
    "history.ca_file": NATS_FILE,
    "history.certificate_file": NATS_FILE,
    "metrics.listen": "127.0.0.1:9611",
    "control.socket": "/run/srpnode/other.sock",
    "web.port": 4515,
    "web.tcp_port": 4517,
    "web.network": "127.128.0.0/10",
    "web.state_dir": "/var/lib/srpnode-web/other",
    "web.status_file": "/run/srpnode-web/other.json",
    "http.listen": "127.0.0.1:4516",
    "http.state_dir": "/var/lib/srpnode-http/other",
    "http.status_file": "/run/srpnode-http/other.json",
}


def _other_value(name, entry, value):
    if name in GIVEN:
        return GIVEN[name]
    if entry.kind is bool:
        return not value
    if entry.known.choices:
        return next(choice for choice in entry.known.choices if choice != value)
    assert entry.kind in (int, float), f"add a value for {name} to GIVEN"
    return value - 1 if value > entry.known.low else value + 1


def _change(table, prefix):
    """Yields the name and the new value of each key."""
    for entry in entries(type(table)):
        name, value = prefix + entry.name, getattr(table, entry.name)
        if not entry.known:
            for item in value[-1:] if entry.array else [value]:
                yield from _change(item, f"{name}.")
        elif entry.known.restart:
            setattr(table, entry.name, _other_value(name, entry, value))
            yield name.replace("listen.", "listen.other."), getattr(table, entry.name)


def changed():
    """The text of the file, and the new values by key."""
    config = Config(listen=default_listen())
    values = dict(_change(config, ""))
    return write.text(write.settings(config)), values
