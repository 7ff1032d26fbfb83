"""What operators and programmers type: the configuration, tokens, URLs and proxy variables."""

import os
import re
import tempfile
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

from fuzz.inputs import SEPARATOR, one_of
from srpnode import parse
from srpnode.config import applications, load, settings
from srpnode.core import tokens
from srpnode.errors import OperatorError
from srpnode.peer.minting import mint
from srpnode.peer.transport.proxy import proxy_for

EXAMPLE = Path(__file__).parents[1] / "conf/srpnode.toml"
VARIABLES = "http_proxy", "HTTPS_PROXY", "all_proxy", "no_proxy"
SECRET = b"0123456789abcdef" * 4


def to_variable(data: bytes) -> str:
    return os.fsdecode(data.replace(b"\0", b""))


def split(data: bytes, count: int) -> list[bytes]:
    return [*data.split(SEPARATOR), *[b""] * count][:count]


def read_configuration(data: bytes) -> None:
    """A file, a drop-in and --set options. The services can use whatever load() accepts."""
    file, drop_in, options = split(data, 3)
    with tempfile.TemporaryDirectory() as folder, suppress(OperatorError):
        Path(folder, "a.toml").write_bytes(file)
        Path(folder, "a.toml.d").mkdir()
        Path(folder, "a.toml.d/b.toml").write_bytes(drop_in)
        with patch.dict(os.environ, {load.SETTINGS: to_variable(options)}):
            config = load.load(f"{folder}/a.toml").config
        settings.fixed_at_start(config, "node")
        for application in config.application:
            assert len(bytes.fromhex(applications.cluster_id(application))) == 32
            assert applications.retention_s(application) >= 0
        for host in config.history.hosts:
            assert parse.ascii_host(parse.endpoint(host)[0]).isascii()


def read_token(data: bytes) -> None:
    """A token that mint() returns can be read, whatever the user ID."""
    text, secret, user, issuer, duration = split(data, 5)
    with suppress(ValueError):
        token = tokens.read(os.fsdecode(text))
        assert tokens.read(token.text) == token
    try:
        names = {"issuer": os.fsdecode(issuer), "valid_for": os.fsdecode(duration)}
        minted = mint(secret, os.fsdecode(user), **names)
    except ValueError:
        return
    assert tokens.read_claims(tokens.read(minted).claims).issuer == names["issuer"]


def read_proxies(data: bytes) -> None:
    """No variable makes the choice of a route fail. Nothing is sent."""
    text, *values = map(to_variable, split(data, 1 + len(VARIABLES)))
    try:
        url = parse.url(text)
    except parse.InputError:
        return
    with patch.dict(os.environ, zip(VARIABLES, values, strict=True), clear=True):
        assert "://" in (proxy_for(url) or "://")


def example_tables() -> list[bytes]:
    """Each table of the example file, with all its keys set."""
    lines = re.findall(rb"^#*(\[.*|\w+ = .*)$", EXAMPLE.read_bytes(), re.M)
    return re.split(rb"\n(?=\[)", b"\n".join(lines))


SERVER = (
    b'peer = ["192.0.2.1:3511"]\n[[application]]\nname = "chat"\nhistory = "6mo"\n',
    b'[[issuer]]\nname = "shop"\nrevoked = ["ann"]\napplications = ["chat"]\n',
    b'history.hosts=["node.example.org:443"]\nkeep_alive=20s',
)
TOKEN = b"shop:1800000000:ann/1799990000." + SECRET, SECRET, b"ann@example.org", b"shop", b"1h 5min"
PROXIES = b"192.0.2.9:3128", b"http://a:b@192.0.2.9", b"socks5://192.0.2.9"
EXCEPTIONS = b"*.example.com:443, 192.0.2.0/28,[2001:db8::2]:80"
URLS = b"https://node.example.org/a", b"http://192.0.2.99:8080", b"http://[2001:db8::1]"
TARGET = one_of(
    (read_configuration, [SEPARATOR.join(SERVER), *example_tables()]),
    (read_token, [SEPARATOR.join(TOKEN)]),
    (read_proxies, [SEPARATOR.join([url, *PROXIES, EXCEPTIONS]) for url in URLS]),
)
