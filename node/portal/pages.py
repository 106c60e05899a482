"""The portal's pages over HTTP: files that `scripts/portal` or the wheel's build has made, and the network's genesis.

They come from the node's own process, and so from the RPC's own address: a page needs no other origin, its certificate
is the RPC's, and there is no further process to watch. A file is read when somebody asks for it, so that a new build
shows at once. Nothing here is secret, and nothing is written.

The policy lets a page load scripts and styles from here alone, and compile libsodium. Data comes from here too, and for
who works at the institution from its FHIR endpoint. A page may ask for the camera and the microphone, for
visits by video. Source: W3C Content Security Policy Level 3.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import msgspec
from aiohttp import web
from aiohttp.abc import AbstractStreamWriter

from consilium.config.loader import Config
from consilium.config.portal_address import addresses
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis, genesis_to_json
from consilium.node.rpc.streams import Route

BUILT: Final = Path(__file__).parent / "built"
INDEX: Final = "index.html"
FILE: Final = "portal.html"
"""All of it as one file, which a patient keeps: docs/concepts/trust.md says what for."""
GENESIS_PATH: Final = "/genesis.json"
FILE_PATH: Final = r"/{file:(?:[a-z]+/)?[A-Za-z0-9_-]{1,64}\.(?:js|css|svg|html)}"
"""Names without a dot but the last: none leads out of the folder."""
HASHED: Final = "parts/"
"""What lies there is named by its contents."""
TYPES: Final = {
    ".css": "text/css",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
}
"""Whatever this machine's own table says: browsers run no script of another type."""
ABOUT_PATH: Final = "/portal.json"
POLICY: Final = (
    "default-src 'none'",
    "script-src 'self' 'wasm-unsafe-eval'",
    "style-src 'self'",
    "img-src 'self'",
    "worker-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "connect-src 'self'",
)
HEADERS: Final = {
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Permissions-Policy": "camera=(self), display-capture=(), geolocation=(), microphone=(self), payment=(), usb=()",
}
MISSING: Final = (
    "The portal is not built here. In a checkout `scripts/portal` builds it; a wheel has it unless it was built with "
    "CONSILIUM_PORTAL=0.\n"
)


class Pages:
    """The routes of the pages. `folder` is where they were built; `endpoint` says where the institution's FHIR endpoint
    is, empty where none runs, and may wait for the disk."""

    def __init__(
        self, genesis: Genesis, folder: Path = BUILT, endpoint: Callable[[], str] = lambda: ""
    ) -> None:
        self._genesis = genesis_to_json(genesis)
        self._endpoint = endpoint
        self._folder = folder

    @property
    def routes(self) -> tuple[Route, ...]:
        """What the RPC's server serves."""
        return (
            Route("GET", "/", self._file, is_public=True),
            Route("GET", GENESIS_PATH, self._network, is_public=True),
            Route("GET", ABOUT_PATH, self._about, is_public=True),
            Route("GET", FILE_PATH, self._file, is_public=True),
        )

    async def _file(self, request: web.Request) -> web.StreamResponse:
        name = request.match_info.get("file", INDEX)
        path, headers = self._folder / name, await self._headers()
        if not is_built(self._folder):
            return web.Response(status=404, text=MISSING, headers=headers)
        if not path.is_file():
            return web.Response(status=404, text="There is no such page.\n", headers=headers)
        kept = "public, max-age=31536000, immutable" if name.startswith(HASHED) else "no-cache"
        headers |= {"Cache-Control": kept, "Content-Type": TYPES[path.suffix]}
        if name == FILE:
            headers["Content-Disposition"] = f'attachment; filename="{FILE}"'
        return _File(path, headers=headers)

    async def _headers(self) -> dict[str, str]:
        parts = urlsplit(await asyncio.to_thread(self._endpoint))
        also = f" {parts.scheme}://{parts.netloc}" if parts.netloc else ""
        return {**HEADERS, "Content-Security-Policy": f"{'; '.join(POLICY)}{also}"}

    async def _about(self, request: web.Request) -> web.StreamResponse:
        headers = {"Cache-Control": "no-cache", "X-Content-Type-Options": "nosniff"}
        told = msgspec.json.encode({"endpoint": await asyncio.to_thread(self._endpoint)})
        return web.Response(body=told, content_type="application/json", headers=headers)

    async def _network(self, request: web.Request) -> web.StreamResponse:
        headers = {"Cache-Control": "no-cache", "X-Content-Type-Options": "nosniff"}
        return web.Response(body=self._genesis, content_type="application/json", headers=headers)


class _File(web.FileResponse):
    """A file that is sent once: the server writes each answer out itself, and aiohttp comes to it again."""

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        return None if self.prepared else await super().prepare(request)


def is_built(folder: Path = BUILT) -> bool:
    """Whether the pages are there."""
    return (folder / INDEX).is_file()


def single_file(folder: Path = BUILT) -> bytes:
    """The pages as one file. Raises Refused `portal.missing`."""
    if not is_built(folder):
        raise Refused("portal.missing", str(folder))
    return (folder / FILE).read_bytes()


def require_same(saved: Path, folder: Path = BUILT) -> str:
    """The SHA-256 of a saved page that is the one of this version. Raises Refused `portal.other_page`,
    `portal.missing`, `cli.unreadable`."""
    page = single_file(folder)
    try:
        with saved.open("rb") as file:
            found = file.read(len(page) + 1)
    except OSError as error:
        raise Refused("cli.unreadable", f"{saved}: {error.strerror}") from None
    if found != page:
        raise Refused("portal.other_page", str(saved))
    return hashlib.sha256(page).hexdigest()


def shown_at(config: Config) -> Callable[[], str]:
    """Return a function that gives the portal's main address, or an empty string if the portal is not built."""

    @cache
    def found() -> str:
        return next(iter(addresses(config)), "") if is_built() else ""

    return found
