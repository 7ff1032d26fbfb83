"""Makes the pictures of the manual in a real browser: python -m tools.pictures.browser"""

from __future__ import annotations

import base64
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.support.clients.internet import Internet
from tests.support.clients.visitors import KEY, Visitor, start
from tests.support.lab.nat import NatKind

DOCS = Path(__file__).parents[2] / "docs/pictures"
PHONE = {"width": 390, "height": 640, "deviceScaleFactor": 1.5, "mobile": True}
SETTLE_S = 6.0
SAID = (
    ("alice", "Good morning! Is the lake still frozen?"),
    ("carol", "Yes, and the ice is thick enough. I was there at seven."),
    ("alice", "Then let us meet at ten. Bring skates."),
)


class Camera:
    """A Chromium that is told what to do through a pipe."""

    def __init__(self, internet: Internet) -> None:
        home = internet.world.site("camera", NatKind.PORT_RESTRICTED).hosts[0].namespace
        self._origin = internet.web.origin
        self._profile = tempfile.TemporaryDirectory()
        there, self._write = os.pipe()
        self._read, back = os.pipe()
        chromium = "chromium --headless=new --no-sandbox --disable-gpu --remote-debugging-pipe"
        shell = f"exec {chromium} --user-data-dir={self._profile.name} 3<&{there} 4>&{back}"
        self._process = subprocess.Popen(
            home.enter(["bash", "-c", shell]),
            pass_fds=(there, back),
            stderr=subprocess.DEVNULL,
            env={"HOME": self._profile.name, "PATH": "/usr/bin:/bin"},
        )
        target = self._ask("Target.createTarget", url="about:blank")
        self._session = ""
        attached = self._ask("Target.attachToTarget", targetId=target["targetId"], flatten=True)
        self._session = attached["sessionId"]
        self._ask("Emulation.setDeviceMetricsOverride", **PHONE)
        self._ask("Page.enable")
        known = "sessionStorage.name = 'Bob'"
        self._ask("Page.addScriptToEvaluateOnNewDocument", source=known)

    def _ask(self, method: str, **parameters: Any) -> Any:
        session = {"sessionId": self._session} if getattr(self, "_session", "") else {}
        request = {"id": 1, "method": method, "params": parameters, **session}
        os.write(self._write, json.dumps(request).encode() + b"\0")
        while True:
            answer = b""
            while not answer.endswith(b"\0"):
                answer += os.read(self._read, 1)
            message = json.loads(answer[:-1])
            if message.get("id") == 1:
                return message.get("result", message)

    def take(self, example: str, scheme: str, name: str) -> None:
        """A picture of an example, in light or dark."""
        colours = [{"name": "prefers-color-scheme", "value": scheme}]
        self._ask("Emulation.setEmulatedMedia", features=colours)
        self._ask("Page.navigate", url=f"{self._origin}/examples/{example}#{KEY}")
        time.sleep(SETTLE_S)
        picture = self._ask("Page.captureScreenshot")["data"]
        (DOCS / name).write_bytes(base64.b64decode(picture))

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._profile.cleanup()


def main() -> None:
    with Internet() as internet:
        alice = Visitor(internet.page("chromium", "/tests/visitor.html"), "chat.html", "Alice")
        carol = start(internet, "chat.py", KEY, "Carol")
        assert carol.stdin is not None
        alice.sees("Carol is here")
        for who, text in SAID:
            if who == "alice":
                alice.does("type", selector="#say input", text=text)
            else:
                carol.stdin.write(f"{text}\n")
                carol.stdin.flush()
            time.sleep(0.5)
        giver = Visitor(internet.page("chromium", "/tests/visitor.html"), "files.html", "Alice")
        for file, size in (("skating-club.pdf", 233_333), ("lake-at-seven.jpg", 2_333_333)):
            giver.does("choose", selector="#drop input", file=file, size=size)
        camera = Camera(internet)
        try:
            camera.take("chat.html", "light", "browser-chat.png")
            camera.take("files.html", "dark", "browser-files.png")
        finally:
            camera.close()
            carol.kill()


if __name__ == "__main__":
    main()
