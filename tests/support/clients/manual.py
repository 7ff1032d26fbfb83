"""Reads the code of a page, and runs its shell commands against a server on loopback."""

import contextlib
import os
import re
import subprocess
import threading
from pathlib import Path

from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.command import EXECUTABLE, clean_environment
from tools.node import node, web_dir

ROOT = Path(__file__).parents[3]
# The commands of the manual use the default configuration file and systemd.
PRELUDE = """
srpnode() {{ case $1 in room | publish | listen) {0} "$@" ;; *) {0} "$@" -c {1} ;; esac; }}
systemctl() {{ :; }}
"""


def blocks(page, language, heading=None):
    """The code blocks of a page, or of one of its sections."""
    text = (ROOT / page).read_text()
    if heading:
        found = re.search(rf"^(##+) {re.escape(heading)}\n", text, re.M)
        text = re.split(rf"\n#{{2,{len(found[1])}}} ", text[found.end() :])[0]
    return re.findall(rf"```{language}\n(.*?)```", text, re.S)


def define(page, heading=None):
    """The names that the first Python block of a page or section defines."""
    exec(blocks(page, "python", heading)[0], names := {})
    return names


def run_javascript(code, folder):
    """The output of a whole program that imports srpnode.js."""
    code = code.replace("'srpnode'", repr(f"{web_dir()}/src/node.js"))
    command = [node(), "--input-type=module", "-e", code]
    environment = os.environ | {"SRPNODE_SECRET": "lobby"}
    return subprocess.check_output(
        command, cwd=folder, env=environment, timeout=DEADLINE_S, text=True
    )


class Terminal:
    """The input and output of a running program."""

    def __init__(self, process):
        self._process = process
        self.lines = []

    def read_to_end(self):
        for line in self._process.stdout:
            self.lines.append(line.rstrip())

    @property
    def output(self):
        return "\n".join(self.lines)

    def type(self, line):
        print(line, file=self._process.stdin, flush=True)

    def find(self, text):
        """The first line that has this text, if any."""
        return next((line for line in self.lines if text in line), None)

    def wait_for(self, text):
        return eventually(lambda: self.find(text), (text, self.lines))


@contextlib.contextmanager
def talking(command):
    """Runs a program until the block ends. Yields its Terminal."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, text=True, **pipes) as process:
        terminal = Terminal(process)
        reader = threading.Thread(target=terminal.read_to_end)
        reader.start()
        try:
            yield terminal
        finally:
            process.kill()
            reader.join()


def substitute(text, replacements):
    """Replaces all keys in one pass; an earlier key wins."""
    return re.sub("|".join(map(re.escape, replacements)), lambda at: replacements[at[0]], text)


def shell(script, node):
    """Returns the output of a script in which `srpnode` addresses this node."""
    command = ["sh", "-ec", PRELUDE.format(EXECUTABLE, node.file) + script]
    return subprocess.check_output(command, text=True, timeout=DEADLINE_S, env=clean_environment())


def list_anchors(page):
    text = re.sub(r"```.*?```", "", page.read_text(), flags=re.S)
    headings = re.findall(r"^#+ (.*)", text, re.M)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def find_dead_links(pages):
    """The relative links and pictures whose file or heading does not exist."""
    link = re.compile(r'(?:\]\(|<img src=")([\w./-]*)(?:#([\w-]+))?[)" ]')
    dead = []
    for page in pages:
        for file, anchor in link.findall(re.sub(r"```.*?```", "", page.read_text(), flags=re.S)):
            target = page.parent / file if file else page
            if not target.exists() or (anchor and anchor not in list_anchors(target)):
                dead.append(f"{page.name}: {file}#{anchor}")
    return dead
