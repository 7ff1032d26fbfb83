"""Runs a program that is built on WebKitGTK, with a display and a session bus of its own."""

import os
import signal
import subprocess

# All descendants end with the first process of a PID namespace.
CONTAINED = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
# The display keeps only its abstract socket, which belongs to the network namespace.
SESSION = 'Xvfb -displayfd 1 -nolisten unix | { read n; DISPLAY=:$n dbus-run-session "$@"; }'
ENVIRONMENT = {
    "LANG": "C.UTF-8",
    "NO_AT_BRIDGE": "1",
    "PATH": "/usr/bin:/bin",
    "WEBKIT_DISABLE_COMPOSITING_MODE": "1",
}


def list_descendants(pid):
    found = subprocess.run(["pgrep", "--list-name", "--parent", str(pid)], capture_output=True)
    for line in found.stdout.decode().splitlines():
        child, name = line.split(maxsplit=1)
        yield int(child), name
        yield from list_descendants(child)


class Desktop:
    def __init__(self, namespace, home, command, **variables):
        self._log = home / "output"
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                namespace.enter([*CONTAINED, "sh", "-c", SESSION, "sh", *command]),
                cwd=home,
                env=ENVIRONMENT | variables | {"HOME": str(home), "TMPDIR": str(home)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    @property
    def output(self):
        return self._log.read_text(errors="replace")

    def end_network_process(self):
        """A phone does this to free memory. WebKit starts another one."""
        descendants = list_descendants(self._process.pid)
        (pid,) = (each for each, name in descendants if name.startswith("WebKitNetwork"))
        os.kill(pid, signal.SIGKILL)

    def close(self):
        self._process.kill()
        self._process.wait()
        print(self.output)
