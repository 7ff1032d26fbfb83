"""Runs the sample of the manual in the real Socket runtime, version 0.5.4, or in Node.js.

The runtime knows public bootstrap nodes, so it and its compiler run only in the laboratory.
"""

import contextlib
import json
import secrets
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.base.needs import ROOT
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.desktop import ENVIRONMENT, Desktop
from tests.support.clients.manual import blocks, substitute
from tools.node import WEB, node, reference_dir

PAGE = "docs/guide/socket-runtime.md"
(FIRST_PROGRAM,) = blocks(PAGE, "js", "A first program")
# It can share a room with our own clients, and the lines that a test appends see its variables.
HELLO = """
import { Encryption, sha256 } from 'socket:network'
import { connect } from './socket-relay.js'

const nodes = NODES
const peer = await connect({
  peerId: await Encryption.createId(),
  clusterId: await sha256('hello', { bytes: true }),
  signingKeys: await Encryption.createKeyPair()
}, nodes)

const room = await peer.subcluster({ sharedKey: await Encryption.createSharedKey(SECRET) })
room.on('said', value => console.log(value.toString()))
peer.on('#ready', () => room.emit('said', 'hello from JavaScript'))
"""
MODULE = ROOT / "examples/socket-relay.js"
PACKAGES = ROOT / "build/socket/node_modules/@socketsupply"
IDENTIFIER = f"org.example.hello{secrets.token_hex(4)}"
SETTINGS = f"""[build]
name = "hello"
copy = "src"
output = "build"
[meta]
bundle_identifier = "{IDENTIFIER}"
application_protocol = "hello"
version = 1.0.0
"""
HTML = '<!doctype html><html><head><script type="module" src="index.js"></script></head></html>'

needs_runtime = pytest.mark.skipif(
    not PACKAGES.exists(), reason="no Socket runtime: make platforms"
)


def fill_in_sample(entries, sample=HELLO):
    return substitute(sample, {"NODES": json.dumps(entries), "SECRET": "'lobby'"})


def make_command(version, source, network="127.0.0.0/8"):
    """Runs an application in Node.js, beside the module. It can send only to `network`."""
    settings = f"--chdir={MODULE.parent}", f"SRPNODE_REFERENCE={version}", f"JSREF_NETS={network}"
    options = f"--import={reference_dir()}/register.mjs", "--input-type=module"
    return ["env", *settings, node(), *options, "--eval", source]


def minify(folder):
    """Makes index.js the only script, as the build of an application does."""
    options = "--bundle", "--minify", "--format=esm", "--external:socket:*", "--log-level=warning"
    command = [node(), WEB / "node_modules/.bin/esbuild", "index.js", *options]
    (folder / "index.js").write_bytes(subprocess.check_output(command, cwd=folder))
    (folder / MODULE.name).unlink()


def build(namespace, folder, source, is_minified, identifier=IDENTIFIER):
    """Returns the executable. The wrapper of ssc would first run its installer."""
    (folder / "socket.ini").write_text(SETTINGS.replace(IDENTIFIER, identifier))
    (folder / "src").mkdir(exist_ok=True)
    (folder / "src/index.html").write_text(HTML)
    (folder / "src/index.js").write_text(source)
    shutil.copy(MODULE, folder / "src")
    if is_minified:
        minify(folder / "src")
    (native,) = PACKAGES.glob("socket-linux-*")
    variables = {
        "CXX": "g++",
        "HOME": folder,
        "SOCKET_HOME": f"{native}/",
        "SOCKET_HOME_API": PACKAGES / "socket",
    }
    command = namespace.enter([native / "bin/ssc", "build"])
    subprocess.run(command, cwd=folder, env=ENVIRONMENT | variables, timeout=DEADLINE_S, check=True)
    (executable,) = folder.glob("build/linux/*/opt/*/hello-dev")
    return executable


@contextlib.contextmanager
def running(namespace, folder, source, is_minified=False):
    """Builds and starts an application, whose storage is in `folder`. Yields its Desktop."""
    executable = build(namespace, folder, source, is_minified)
    try:
        with contextlib.closing(Desktop(namespace, folder, [executable])) as application:
            yield application
    finally:
        # A killed application leaves this file, and none with its identifier would start again.
        Path(f"/tmp/{IDENTIFIER}.lock").unlink(missing_ok=True)
