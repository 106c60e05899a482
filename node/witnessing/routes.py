"""Serve checkpoints, timestamps and proofs without authentication (docs/reference/checkpoints.md).

They reveal only the number of blocks and hashes of headers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec
from aiohttp import web

from consilium.client.witnessing.checkpoints import Checkpoint, WitnessProof, parse_number
from consilium.client.witnessing.publications import PUBLICATIONS_PER_PAGE, PublicationsPage
from consilium.ledger.errors import Refused
from consilium.node.rpc.streams import Route, refused
from consilium.node.witnessing.archive import Archive
from consilium.storage.chain import ChainStore

READS_AT_ONCE: Final = 2
"""The number of threads that these public routes may occupy. The server's connection limit bounds the waiters."""
_HEADERS: Final = {"Cache-Control": "no-cache", "X-Content-Type-Options": "nosniff"}
_TEXT: Final = "text/plain; charset=utf-8"


class CheckpointRoutes:
    """The HTTP routes that serve a node's archive of checkpoints."""

    def __init__(self, archive: Archive, store: ChainStore) -> None:
        self._archive = archive
        self._store = store
        self._slots = asyncio.Semaphore(READS_AT_ONCE)

    @property
    def routes(self) -> tuple[Route, ...]:
        """The routes to add to the RPC server."""
        route_table = (
            ("/checkpoint", self._newest, _TEXT),
            ("/checkpoints", self._page, "application/json"),
            ("/checkpoints/proof/{height}", self._proof, _TEXT),
            ("/checkpoints/{size}.txt", self._body, _TEXT),
            ("/checkpoints/{size}.tsr", self._timestamp, "application/timestamp-reply"),
        )
        return tuple(
            Route("GET", path, partial(self._serve, read, content_type), is_public=True)
            for path, read, content_type in route_table
        )

    async def _serve(
        self, read: Callable[[web.Request], bytes | None], content_type: str, request: web.Request
    ) -> web.StreamResponse:
        try:
            async with self._slots:
                body = await asyncio.to_thread(read, request)
        except Refused as error:
            return refused(error)
        if body is None:
            return refused(Refused("witness.not_published"))
        return web.Response(body=body, headers={**_HEADERS, "Content-Type": content_type})

    def _newest(self, _: web.Request) -> bytes | None:
        entries = self._archive.entries
        entry = max(
            entries, key=lambda stored_entry: (stored_entry.is_cosigned, stored_entry.size), default=None
        )
        return None if entry is None else self._archive.read(entry).checkpoint.encode()

    def _page(self, request: web.Request) -> bytes:
        entries = self._archive.after(parse_number(request.query.get("after", "0")))
        page = entries[:PUBLICATIONS_PER_PAGE]
        next_cursor = page[-1].size if len(entries) > len(page) else None
        return msgspec.json.encode(
            PublicationsPage([self._archive.read(entry) for entry in page], next_cursor)
        )

    def _proof(self, request: web.Request) -> bytes | None:
        height = parse_number(request.match_info["height"])
        needs_timestamp = request.query.get("timestamped") == "true"
        for entry in self._archive.after(height):
            if entry.is_cosigned and (entry.is_timestamped or not needs_timestamp):
                checkpoint = Checkpoint.parse(self._archive.read(entry).checkpoint)
                path = self._store.history_proof(height, entry.size).path
                return str(WitnessProof(height, path, checkpoint, self._store.header(height).hash)).encode()
        return None

    def _body(self, request: web.Request) -> bytes | None:
        entry = self._archive.at(parse_number(request.match_info["size"]))
        return None if entry is None else Checkpoint.parse(self._archive.read(entry).checkpoint).body

    def _timestamp(self, request: web.Request) -> bytes | None:
        entry = self._archive.at(parse_number(request.match_info["size"]))
        return None if entry is None else self._archive.read(entry).timestamp
