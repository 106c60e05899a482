"""Serve the portal's built files and the network's genesis over HTTP.

The node serves them from the RPC address, so they need no other origin, certificate or process. Files are read on
each request, so a new build appears immediately. Nothing here is secret or written.

The content security policy allows scripts and styles from this origin only, and WebAssembly for libsodium. Data may
also come from the institution's FHIR endpoint. Pages may request the camera and microphone for video visits.
Source: W3C Content Security Policy Level 3.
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
from consilium.runtime.files import is_file

BUILT: Final = Path(__file__).parent / "built"
INDEX: Final = "index.html"
FILE: Final = "portal.html"
"""The single-file build of the portal, which a patient can save. docs/concepts/trust.md explains why."""
GENESIS_PATH: Final = "/genesis.json"
FILE_PATH: Final = r"/{file:(?:[a-z]+/)?[A-Za-z0-9_-]{1,64}\.(?:js|css|svg|png|html|webmanifest)}"
"""The route for static files. Only the extension may contain a dot, which prevents path traversal."""
HASHED: Final = "parts/"
"""The folder of files with content-hashed names."""
TYPES: Final = {
    ".css": "text/css",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    ".webmanifest": "application/manifest+json",
}
"""Fixed media types, because the system's table may be wrong and browsers reject scripts of other types."""
ABOUT_PATH: Final = "/portal.json"
POLICY: Final = (
    "default-src 'none'",
    "script-src 'self' 'wasm-unsafe-eval'",
    "style-src 'self'",
    "img-src 'self' data:",
    "worker-src 'self'",
    "manifest-src 'self'",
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
    "The portal is not built on this node. In a checkout, run `scripts/portal`. A wheel includes it unless "
    "it was built with CONSILIUM_PORTAL=0.\n"
)


class Pages:
    """The portal's HTTP routes.

    `folder` holds the build. `endpoint` returns the FHIR endpoint's URL, or an empty string, and may block.
    `is_strict` tells the pages that the node is in strict mode.
    """

    def __init__(
        self,
        genesis: Genesis,
        folder: Path = BUILT,
        endpoint: Callable[[], str] = lambda: "",
        *,
        is_strict: bool = False,
    ) -> None:
        self._is_strict = is_strict
        self._genesis = genesis_to_json(genesis)
        self._endpoint = endpoint
        self._folder = folder

    @property
    def routes(self) -> tuple[Route, ...]:
        """The routes to add to the RPC server."""
        return (
            Route("GET", "/", self._serve_file, is_public=True),
            Route("GET", GENESIS_PATH, self._serve_genesis, is_public=True),
            Route("GET", ABOUT_PATH, self._serve_about, is_public=True),
            Route("GET", FILE_PATH, self._serve_file, is_public=True),
        )

    async def _serve_file(self, request: web.Request) -> web.StreamResponse:
        file_name = request.match_info.get("file", INDEX)
        path, headers = self._folder / file_name, await self._headers()
        if not is_built(self._folder):
            return web.Response(status=404, text=MISSING, headers=headers)
        if not is_file(path):
            return web.Response(status=404, text="There is no such page.\n", headers=headers)
        cache_control = "public, max-age=31536000, immutable" if file_name.startswith(HASHED) else "no-cache"
        headers |= {"Cache-Control": cache_control, "Content-Type": TYPES[path.suffix]}
        if file_name == FILE:
            headers["Content-Disposition"] = f'attachment; filename="{FILE}"'
        return _File(path, headers=headers)

    async def _headers(self) -> dict[str, str]:
        endpoint_url = urlsplit(await asyncio.to_thread(self._endpoint))
        extra_origin = f" {endpoint_url.scheme}://{endpoint_url.netloc}" if endpoint_url.netloc else ""
        return {**HEADERS, "Content-Security-Policy": f"{'; '.join(POLICY)}{extra_origin}"}

    async def _serve_about(self, request: web.Request) -> web.StreamResponse:
        headers = {"Cache-Control": "no-cache", "X-Content-Type-Options": "nosniff"}
        body = msgspec.json.encode(
            {
                "endpoint": await asyncio.to_thread(self._endpoint),
                **({"strict": True} if self._is_strict else {}),
            }
        )
        return web.Response(body=body, content_type="application/json", headers=headers)

    async def _serve_genesis(self, request: web.Request) -> web.StreamResponse:
        headers = {"Cache-Control": "no-cache", "X-Content-Type-Options": "nosniff"}
        return web.Response(body=self._genesis, content_type="application/json", headers=headers)


class _File(web.FileResponse):
    """A file response that is sent only once, because both the RPC server and aiohttp call `prepare`."""

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        return None if self.prepared else await super().prepare(request)


def is_built(folder: Path = BUILT) -> bool:
    """Return whether the portal's built files exist."""
    return is_file(folder / INDEX)


def single_file(folder: Path = BUILT) -> bytes:
    """Return the single-file build of the portal. Raises Refused `portal.missing`."""
    if not is_built(folder):
        raise Refused("portal.missing", str(folder))
    return (folder / FILE).read_bytes()


def require_same(saved_path: Path, folder: Path = BUILT) -> str:
    """Check that a saved page matches this version, and return its SHA-256.

    Raises Refused `portal.other_page`, `portal.missing`, `cli.unreadable`.
    """
    page = single_file(folder)
    try:
        with saved_path.open("rb") as file:
            saved_page = file.read(len(page) + 1)
    except OSError as error:
        raise Refused("cli.unreadable", f"{saved_path}: {error.strerror}") from None
    if saved_page != page:
        raise Refused("portal.other_page", str(saved_path))
    return hashlib.sha256(page).hexdigest()


def shown_at(config: Config) -> Callable[[], str]:
    """Return a function that gives the portal's main address, or an empty string if the portal is not built."""

    @cache
    def main_address() -> str:
        return next(iter(addresses(config)), "") if is_built() else ""

    return main_address
