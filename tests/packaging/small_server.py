"""Follows the README on a minimal Debian with one core and little memory: `make small-server`.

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

from tests.packaging.machine import IMAGES, ROOT, enter_groups, limit_memory, remove_group
from tests.support.base import needs

FREE_BYTES = 388_000_000  # what Debian leaves of 512 MB
ONE_CORE = f"--cpu-affinity={max(os.sched_getaffinity(0))}"
CLONE = "/usr/src/srpnode"
IMAGE, LOG = IMAGES / "small.tar", IMAGES / "small.log"
# The downloads come from where this machine gets its own.
DOWNLOAD_SETTING = re.compile("https?_proxy|no_proxy|pip_index_url|npm_config_registry", re.I)
CERTIFICATES = "/etc/host-certificates.crt"


def read_commands(page):
    """The lines of the first indented block of a page."""
    block = re.search(r"(^    .*\n)+", (ROOT / page).read_text(), re.M)[0]
    return textwrap.dedent(block).splitlines()


def prepare(root):
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir()
    subprocess.run(["tar", "-C", root, "-xf", IMAGES / "minimal.tar"], check=True)
    subprocess.run(["git", "clone", "--quiet", "--bare", ROOT, root / "srv/origin"], check=True)
    shutil.copy(ssl.get_default_verify_paths().cafile, root / CERTIFICATES.lstrip("/"))
    (root / "etc/apt/apt.conf.d/yes").write_text("APT::Get::Assume-Yes true;\n")


def install(root, log):
    """Returns whether all commands succeeded."""
    script = " && ".join(read_commands("docs/server/relay.md")).replace("URL", "/srv/origin")
    settings = [name for name in os.environ if DOWNLOAD_SETTING.fullmatch(name)]
    settings += [f"{name}={CERTIFICATES}" for name in ("PIP_CERT", "NODE_EXTRA_CA_CERTS")]
    group = limit_memory(f"srpnode-build-{os.getpid()}", FREE_BYTES)
    command = [*enter_groups(group), "systemd-nspawn", f"--directory={root}", ONE_CORE]
    command += ["--register=no", "--keep-unit", "--console=pipe", "--capability=all", "--as-pid2"]
    command += [*(f"--setenv={setting}" for setting in settings), "sh", "-c", script]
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
    tools = [f"--exclude=.{CLONE}/{name}" for name in (".venv", "build", "web")]
    subprocess.run(["tar", "-C", root, *tools, "-cf", IMAGE, "."], check=True)
    shutil.rmtree(root)


if __name__ == "__main__":
    main()
