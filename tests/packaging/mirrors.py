"""A server with its own settings of apt, whose only network is a mock of Debian's mirrors.

The mock is apt's proxy, so it answers for every host, also for Debian's own.
"""

import contextlib
import hashlib
import os
import shutil
import subprocess
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

from tests.packaging.machine import ROOT
from tests.support.base.waiting import DEADLINE_S
from tests.support.lab.namespaces import Namespaces

ARCH = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
PACKAGES, SOURCES = f"main/binary-{ARCH}/Packages", "main/source/Sources"
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
OBJECT_STORE = "bucket.example"  # like S3, it resolves neither ./ nor // in a path
CONTROL = "Package: {}\nVersion: {}\nArchitecture: all\nMaintainer: nobody\nDescription: a mock\n"


def build_package(folder, name, version, fields="", keyring=b""):
    """Returns the file of a package that installs /NAME, and the keyring if there is one."""
    tree = folder / f"{name}_{version}"
    (tree / "DEBIAN").mkdir(parents=True)
    (tree / name).touch()
    if keyring:
        installed = tree / KEYRING.lstrip("/")
        installed.parent.mkdir(parents=True)
        installed.write_bytes(keyring)
    (tree / "DEBIAN/control").write_text(CONTROL.format(name, version) + fields)
    file = folder / f"{name}_{version}_all.deb"
    subprocess.run(["dpkg-deb", "--build", tree, file], check=True, capture_output=True)
    return file


class Keys:
    """The signing keys "debian", "trixie" and "stranger"."""

    def __init__(self, folder):
        self._folder = folder
        for name in ("debian", "trixie", "stranger"):
            self._gpg("--passphrase=", "--quick-gen-key", name, "ed25519", "sign", "never")

    def _gpg(self, *words, given=b""):
        command = ["gpg", "--batch", "--quiet", f"--homedir={self._folder}", *words]
        return subprocess.run(command, input=given, capture_output=True, check=True).stdout

    def export(self, name):
        return self._gpg("--export", name)

    def sign(self, text, names):
        signers = [f"--local-user={name}" for name in names]
        return self._gpg(*signers, "--clearsign", given=text.encode())

    def close(self):
        subprocess.run(["gpgconf", f"--homedir={self._folder}", "--kill", "all"], check=True)


class Server:
    """Like Ubuntu, its apt trusts no key of Debian, although the file with those keys exists."""

    def __init__(self, folder, keys, namespace):
        self.folder, self._keys, self._namespace = folder, keys, namespace
        self.apt = folder / "etc"
        self.hosts_asked, self.logins = set(), set()
        for name in ("etc/apt.conf.d", "etc/trusted.gpg.d", "keyrings", "lists/partial", "cache"):
            (folder / name).mkdir(parents=True)
        (folder / "keyrings" / Path(KEYRING).name).write_bytes(keys.export("debian"))
        self._package = build_package(folder, "mock", "1")

    def publish(self, url, suite, *, indexes=(PACKAGES, SOURCES), signers=("debian",), fields=""):
        """Puts a suite on a mirror. Returns its folder."""
        mirror = self.folder / "web" / url.removeprefix("http://")
        mirror.mkdir(parents=True, exist_ok=True)
        shutil.copy(self._package, mirror)
        scan = ["dpkg-scanpackages", "."]
        index = subprocess.run(scan, cwd=mirror, capture_output=True, check=True).stdout
        label = "Debian-Security" if suite.endswith("-security") else "Debian"
        release = f"Origin: Debian\nLabel: {label}\nCodename: {suite}\nComponents: main\n{fields}"
        release += f"Architectures: {ARCH}\nDate: Sat, 01 Jan 2022 00:00:00 UTC\nSHA256:\n"
        folder = mirror / "dists" / suite
        for name in indexes:
            (folder / name).parent.mkdir(parents=True)
            (folder / name).write_bytes(index)
            release += f" {hashlib.sha256(index).hexdigest()} {len(index)} {name}\n"
        (folder / "InRelease").write_bytes(self._keys.sign(release, signers))
        return folder

    def use_mirror(self, uri, suite):
        """Adds a source to the server's own apt, as its provider does."""
        with (self.apt / "sources.list").open("a") as sources:
            print(f"deb [signed-by={KEYRING}] {uri} {suite} main", file=sources)
        done = self.run("apt-get update --error-on=any")
        assert done.returncode == 0, done.stdout

    def command(self, script):
        """The command line of a script that sees this server's apt in place of the machine's."""
        places = {
            "etc": "/etc/apt",
            "keyrings": "/usr/share/keyrings",
            "lists": "/var/lib/apt/lists",
            "cache": "/var/cache/apt",
        }
        mounts = [f"mount --bind {self.folder / name} {at}" for name, at in places.items()]
        shell = ["sh", "-euc", "\n".join([*mounts, f"cd {ROOT}", script])]
        clean = ["env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]
        return self._namespace.enter(["unshare", "--mount", *clean, *shell])

    def run(self, script):
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.run(self.command(script), timeout=DEADLINE_S, check=False, **options)


def make_handler(server):
    class Proxy(SimpleHTTPRequestHandler):
        def translate_path(self, path):
            url = urlsplit(path)
            server.hosts_asked.add(url.hostname)
            server.logins.add(self.headers["Authorization"])
            if url.hostname == OBJECT_STORE and os.path.normpath(url.path) != url.path:
                return ""
            return f"{server.folder}/web/{url.hostname}{url.path}"

        def log_message(self, *_):
            pass

    return Proxy


@contextlib.contextmanager
def rented(folder, keys):
    """Yields a Server."""
    with Namespaces() as namespaces:
        namespace = namespaces.add("server")
        server = Server(folder, keys, namespace)
        with namespace.call(ThreadingHTTPServer, ("127.0.0.1", 3128), make_handler(server)) as web:
            (server.apt / "apt.conf").write_text('Acquire::http::Proxy "http://127.0.0.1:3128";\n')
            threading.Thread(target=web.serve_forever, args=[0.01]).start()
            try:
                yield server
            finally:
                web.shutdown()
