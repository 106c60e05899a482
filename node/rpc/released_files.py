"""Stream a released record of any size: its envelope in the body, and its partial decryption in a header.

    GET /release/{transaction}/{operation}/{record}     with `Range: bytes=N-` or `bytes=N-M`

The headers `Consilium-Signature` and `Consilium-Partial` carry the `signature` and `partials` of `custodian.release` in
hex. Every request is authorised separately, so a resumed download fails once the decision has expired. The route needs
no token, so each download is limited to one chunk in memory and one of RELEASES_AT_ONCE slots.

Source: RFC 9110, section 14 (ranges).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import structlog
from aiohttp import hdrs, web

from consilium.client.rpc.streaming import PARTIAL_HEADER, SIGNATURE_HEADER
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.custody.custodian import ReleasedFile
from consilium.node.rpc.streams import BYTES, Route, part_of, refused, requested_range, send
from consilium.runtime.threads import in_vault_thread
from consilium.storage.vault.port import EnvelopeStore

RELEASE_PATH: Final = "/release/{transaction:[0-9a-f]{64}}/{operation:[0-9]{1,4}}/{record:[0-9a-f]{32}}"
RELEASES_AT_ONCE: Final = 64
"""The limit of concurrent downloads. Further requests are rejected and may retry."""
SIGNATURE_CHARS: Final = 128

Release = Callable[[bytes, int, bytes, bytes], Awaitable[ReleasedFile]]
_log = structlog.get_logger("consilium.streams")


class ReleasedFiles:
    """The HTTP route that streams the records that `release` allows."""

    def __init__(
        self, release: Release, vault: EnvelopeStore, on_broken: Callable[[InvariantBroken], None]
    ) -> None:
        self._release = release
        self._vault = vault
        self._on_broken = on_broken
        self._running = 0

    @property
    def routes(self) -> tuple[Route, ...]:
        """The routes to add to the RPC server."""
        return (Route("GET", RELEASE_PATH, self._get, is_public=True),)

    async def _get(self, request: web.Request) -> web.StreamResponse:
        if self._running >= RELEASES_AT_ONCE:
            return refused(Refused("rpc.busy", f"{self._running} records are being fetched from this node"))
        self._running += 1
        try:
            return await self._answer(request)
        except Refused as refusal:
            return refused(refusal)
        except InvariantBroken as error:
            self._on_broken(error)
            return refused(Refused("rpc.internal", "the disk failed"))
        finally:
            self._running -= 1

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        path_params = request.match_info
        record_id = bytes.fromhex(path_params["record"])
        released_file = await self._release(
            bytes.fromhex(path_params["transaction"]),
            int(path_params["operation"]),
            _signature(request),
            record_id,
        )
        start, end = requested_range(request, released_file.size)
        headers = {
            **BYTES,
            PARTIAL_HEADER: released_file.sealed_partials.hex(),
            hdrs.CACHE_CONTROL: "no-store",
            hdrs.CONTENT_LENGTH: str(end - start),
            hdrs.CONTENT_RANGE: f"bytes {start}-{end - 1}/{released_file.size}",
        }
        _log.info("vault.released", record=record_id.hex(), start=start, end=end)
        chunks = part_of(self._vault, released_file.envelope, start, end)
        status = 206 if hdrs.RANGE in request.headers else 200
        return await send(request, chunks, self._on_broken, headers, in_vault_thread, status)


def _signature(request: web.Request) -> bytes:
    header_value = request.headers.get(SIGNATURE_HEADER, "")
    try:
        if len(header_value) == SIGNATURE_CHARS:
            return bytes.fromhex(header_value)
    except ValueError:
        pass
    raise Refused(
        "custodian.bad_signature", f"the header {SIGNATURE_HEADER} must have {SIGNATURE_CHARS} hex digits"
    )
