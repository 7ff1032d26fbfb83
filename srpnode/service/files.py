"""Serves srpnode.js, its npm package, the start page and the examples from memory."""

import functools
import gzip
import hashlib
import re
from collections.abc import AsyncIterator
from pathlib import Path

from aiohttp import web

from srpnode.service.connections import connection_of
from srpnode.service.counts import ANY_ORIGIN

FOLDERS = (
    Path(__file__).with_name("web"),  # in the wheel
    Path(__file__).parents[2] / "web",  # in a clone
    Path("/usr/share/srpnode/web"),
)
LIBRARIES = ("srpnode.js", "yjs.js", "srpnode.tgz")
TYPES = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".json": "application/json",
    ".svg": "image/svg+xml",
    ".tgz": "application/gzip",
}
START = "/srp/"
CHUNK_BYTES = 16_384
REFUSAL = re.compile(r"q=0(\.0*)?")  # RFC 9110, 12.4.2
MISSING = (
    "srpnode.js and its pages are not installed: run `make web` in the clone, or install the wheel "
    "or the Debian package srpnode-web"
)


class File:
    """One file, plain and compressed. `make web` puts a Brotli file beside each library."""

    def __init__(self, path: Path) -> None:
        self._plain = path.read_bytes()
        brotli = path.with_name(f"{path.name}.br")
        self._brotli = brotli.read_bytes() if brotli.exists() else b""
        self._is_compressible = path.suffix != ".tgz"
        self._tag = f'"{hashlib.sha256(self._plain).hexdigest()[:20]}"'
        self._headers = {
            **ANY_ORIGIN,
            "Content-Type": TYPES[path.suffix],
            # Pages and library change together. With no-cache alone, npm silently
            # installs its old copy when the server is down.
            "Cache-Control": "no-cache, must-revalidate",
            "ETag": f"W/{self._tag}",
            "Vary": "Accept-Encoding",
            "X-Content-Type-Options": "nosniff",
        }

    @functools.cached_property
    def _gzipped(self) -> bytes:
        """Made on demand, because most servers are never asked for most files."""
        return gzip.compress(self._plain, compresslevel=6)

    def respond(self, request: web.BaseRequest) -> web.Response:
        """The shortest response that the client can use."""
        if self._tag in request.headers.get("If-None-Match", ""):
            return web.Response(status=304, headers=self._headers)
        accepted = _list_codings(request.headers.get("Accept-Encoding", ""))
        body = self._plain
        headers = dict(self._headers)
        if "br" in accepted and self._brotli:
            body = self._brotli
            headers["Content-Encoding"] = "br"
        elif "gzip" in accepted and self._is_compressible:
            body = self._gzipped
            headers["Content-Encoding"] = "gzip"
        headers["Content-Length"] = str(len(body))
        return web.Response(body=_paced_by_reader(request, body), headers=headers)


def _list_codings(accept_encoding: str) -> set[str]:
    """The content codings that a client names, without those of weight zero."""
    entries = (entry.partition(";") for entry in accept_encoding.lower().split(","))
    return {name.strip() for name, _, weight in entries if not REFUSAL.fullmatch(weight.strip())}


async def _paced_by_reader(request: web.BaseRequest, body: bytes) -> AsyncIterator[bytes]:
    """asyncio copies what the kernel does not take, so a stalled client could hold a whole file."""
    connection_of(request).set_write_buffer_limits(0)
    for start in range(0, len(body), CHUNK_BYTES):
        yield body[start : start + CHUNK_BYTES]
        await request.writer.drain()


class Files:
    """The files as they were at the start, by route."""

    def __init__(self) -> None:
        folder = next((at for at in FOLDERS if (at / "dist/srpnode.js").exists()), None)
        self.are_missing = folder is None
        self._pages = _read_folder(folder) if folder else {}
        self._libraries = {
            START + name: self._pages.get(f"{START}dist/{name}") for name in LIBRARIES
        }

    def respond(self, request: web.BaseRequest, *, pages: bool) -> web.Response:
        """With `pages` false, only the libraries exist."""
        route = request.path
        if file := self._libraries.get(route) or (pages and self._pages.get(route)):
            return file.respond(request)
        if pages and route in ("/", "/srp"):
            # Relative, because a reverse proxy may publish the service under a path.
            return web.Response(status=302, headers={"Location": START.lstrip("/")})
        text = MISSING if self.are_missing else "not found"
        return web.Response(status=404, text=text + "\n", headers=ANY_ORIGIN)


def _read_folder(folder: Path) -> dict[str, File]:
    files = {
        START + str(path.relative_to(folder)).removesuffix("index.html"): File(path)
        for path in (*folder.glob("dist/*"), *folder.glob("examples/**/*"))
        if path.suffix in TYPES
    }
    if page := files.pop(f"{START}examples/start.html", None):
        files[START] = page
    return files
