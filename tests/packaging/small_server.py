"""Follows the README on an awkward rented server: `make small-server`.

It is a minimal Debian with one core and little memory. Its mirror is in a list, as on a cloud
image, and its apt trusts no key by default, as on Ubuntu. It may neither create devices nor mount
a second /proc or a devpts, like an unprivileged container without nesting.

The commands clone the last commit, build the package and install it. They download packages, which
a test cannot, so they run beforehand in this machine's network, where the node does not start.
test_small_server.py boots the result.
"""

import os
import re
import shutil
import ssl
import subprocess
import sys
import textwrap
from pathlib import Path

from tests.packaging.machine import IMAGES, ROOT
from tests.support.base import needs
from tests.support.base.cgroups import enter_groups, limit_memory, remove_group

FREE_BYTES = 388_000_000  # what Debian leaves of 512 MB
ONE_CORE = f"--cpu-affinity={max(os.sched_getaffinity(0))}"
CLONE = "/usr/src/srpnode"
IMAGE, LOG = IMAGES / "small.tar", IMAGES / "small.log"
# The downloads come from where this machine gets its own.
DOWNLOAD_SETTING = re.compile("https?_proxy|no_proxy|pip_index_url|npm_config_registry", re.I)
CERTIFICATES = "/etc/host-certificates.crt"
MIRRORS = "/etc/apt/mirrors"
SOURCES = f"""Types: deb
URIs: mirror+file://{MIRRORS}/debian.list
Suites: trixie
Components: main
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
"""
# The kernel refuses a second /proc to a user namespace if each existing one is partly covered.
# systemd-nspawn covers that of the container, but this machine's stays mounted below it.
COVER_PROC = [
    "unshare",
    "--mount",
    "sh",
    "-ec",
    'mount --bind /proc/sys /proc/sys; exec "$@"',
    "sh",
]
UNPRIVILEGED = ["unshare", "--mount", "--map-users=0:0:65536", "--map-groups=0:0:65536"]
# LXC's profile of AppArmor refuses a devpts. This script stands in for it.
MOUNT = "usr/local/sbin/mount"
REFUSE_DEVPTS = '#!/bin/sh\ncase $* in *devpts*) exit 32 ;; esac\nexec /usr/bin/mount "$@"\n'
CHECK_LIMITS = [
    "! mknod /tmp/null c 1 3",
    "! unshare --pid --fork --mount-proc true",
    "! mount -t devpts none /mnt",
]


def read_commands(page):
    """The lines of a page's indented block that begins with `apt update`."""
    block = re.search(r"^    apt update.*\n(    .*\n)*", (ROOT / page).read_text(), re.M)[0]
    return textwrap.dedent(block).splitlines()


def imitate_provider(root):
    """Moves the mirror into a list, unless it comes from a list of this machine."""
    sources = root / "etc/apt/sources.list"
    *_, mirror, _suite, _component = sources.read_text().split()
    if mirror.startswith("mirror+file:"):
        mirror = Path(mirror.removeprefix("mirror+file:")).read_text()
    sources.unlink()
    mirrors = root / MIRRORS.lstrip("/")
    mirrors.mkdir()
    (mirrors / "debian.list").write_text(f"{mirror}\n")
    (root / "etc/apt/sources.list.d/debian.sources").write_text(SOURCES)
    for key in root.glob("etc/apt/trusted.gpg.d/*"):
        key.unlink()


def prepare(root):
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir()
    subprocess.run(["tar", "-C", root, "-xf", IMAGES / "minimal.tar"], check=True)
    subprocess.run(["git", "clone", "--quiet", "--bare", ROOT, root / "srv/origin"], check=True)
    shutil.copy(ssl.get_default_verify_paths().cafile, root / CERTIFICATES.lstrip("/"))
    (root / "etc/apt/apt.conf.d/yes").write_text("APT::Get::Assume-Yes true;\n")
    (root / MOUNT).write_text(REFUSE_DEVPTS)
    (root / MOUNT).chmod(0o755)
    imitate_provider(root)


def install(root, log):
    """Returns whether all commands succeeded."""
    commands = [*CHECK_LIMITS, *read_commands("docs/server/relay.md")]
    script = " && ".join(commands).replace("URL", "/srv/origin")
    settings = [name for name in os.environ if DOWNLOAD_SETTING.fullmatch(name)]
    settings += [f"{name}={CERTIFICATES}" for name in ("PIP_CERT", "NODE_EXTRA_CA_CERTS")]
    settings.append("LC_TIME=de_DE.UTF-8")  # ssh brings a locale that the server lacks
    group = limit_memory(f"srpnode-build-{os.getpid()}", FREE_BYTES)
    command = [*enter_groups(group), *COVER_PROC, "systemd-nspawn", f"--directory={root}", ONE_CORE]
    command += ["--register=no", "--keep-unit", "--console=pipe", "--capability=all", "--as-pid2"]
    command += [*(f"--setenv={setting}" for setting in settings), *UNPRIVILEGED, "sh", "-c", script]
    try:
        return subprocess.call(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log) == 0
    finally:
        remove_group(group)


def main():
    needs.find_unpacked_programs()
    root = IMAGES / "small"
    prepare(root)
    with LOG.open("w") as log:
        if not install(root, log):
            sys.exit(f"{LOG.read_text()[-3000:]}\nThe README's commands failed in {root}.")
    (root / "etc/apt/sources.list.d/debian.sources").unlink()  # the test has no network
    (root / MOUNT).unlink()
    tools = [f"--exclude=.{CLONE}/{name}" for name in (".venv", "build", "web")]
    subprocess.run(["tar", "-C", root, *tools, "-cf", IMAGE, "."], check=True)
    shutil.rmtree(root)


if __name__ == "__main__":
    main()
