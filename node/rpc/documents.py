"""Serve published documents publicly, through `GET /documents/{digest}` and the RPC method `documents.list`.

The content is untrusted but served from this node's origin. It is therefore sent as an attachment with its
published media type, and sandboxed in case a browser displays it. The route is unauthenticated, so each download is
limited to one chunk in memory, one of DOCUMENTS_AT_ONCE slots, and a timeout.

Sources: RFC 6266 (Content-Disposition), RFC 9110 (ETag), www.w3.org/TR/CSP3 (sandbox), fetch.spec.whatwg.org
(nosniff).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec
from aiohttp import hdrs, web

from consilium.client.operations.network import documents as acts
from consilium.client.rpc.values import DocumentsResult, DocumentValue, Hex16, Hex32
from consilium.contracts.network.documents import Document, piece, places, served
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.rpc.dispatch import Context, Method
from consilium.node.rpc.streams import Route, refused, send
from consilium.runtime.clock import monotonic_s
from consilium.storage.chain import ChainStore

DOCUMENT_PATH: Final = "/documents/{digest:[0-9a-f]{64}}"
DOCUMENTS_AT_ONCE: Final = 64
"""The limit of concurrent downloads. Further requests are rejected and told to retry after RETRY_S."""
RETRY_S: Final = 1
DOWNLOAD_TIMEOUT_S: Final = 300.0
"""The total time limit of a download, even if it is making progress."""
CACHED_S: Final = 300
"""How long caches may keep serving a withdrawn document."""

ENDINGS: Final = {
    "application/fhir+json": ".json",
    "application/json": ".json",
    "application/pdf": ".pdf",
    "text/csv": ".csv",
    "text/markdown": ".md",
    "text/plain": ".txt",
}


class ListParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    publisher: Hex16


async def list_documents(context: Context, params: ListParams) -> Any:
    documents = await acts.find(context.api, bytes(params.publisher))
    return DocumentsResult([_document_value(document.digest, document.about) for document in documents])


LIST: Final = Method(
    "documents.list",
    "List the newest version of each document that an institution has published.",
    ListParams,
    list_documents,
)


class DocumentRoutes:
    """The HTTP routes that serve documents from the newest certified state."""

    def __init__(self, store: ChainStore, on_broken: Callable[[InvariantBroken], None]) -> None:
        self._store = store
        self._on_broken = on_broken
        self._running = 0

    @property
    def routes(self) -> tuple[Route, ...]:
        """The routes to add to the RPC server."""
        return tuple(Route(method, DOCUMENT_PATH, self._get, is_public=True) for method in ("GET", "HEAD"))

    async def _get(self, request: web.Request) -> web.StreamResponse:
        if self._running >= DOCUMENTS_AT_ONCE:
            return _refused(
                Refused("rpc.busy", f"{self._running} documents are being fetched from this node")
            )
        self._running += 1
        try:
            return await self._answer(request, bytes.fromhex(request.match_info["digest"]))
        except Refused as refusal:
            return _refused(refusal)
        finally:
            self._running -= 1

    async def _answer(self, request: web.Request, digest: bytes) -> web.StreamResponse:
        document = await asyncio.to_thread(lambda: served(self._store.certified_state, digest))
        headers = headers_of(digest, document)
        if any(tag.value in (digest.hex(), "*") for tag in request.if_none_match or ()):
            return web.Response(status=304, headers=headers)
        headers[hdrs.CONTENT_LENGTH] = str(document.size)
        if request.method == hdrs.METH_HEAD:
            return web.Response(headers=headers)
        return await send(request, self._pieces(digest, document), self._on_broken, headers)

    def _pieces(self, digest: bytes, document: Document) -> Iterator[bytes]:
        """Yield a document's chunks. Raises Refused if it is withdrawn or times out, which aborts the connection."""
        deadline_s = monotonic_s() + DOWNLOAD_TIMEOUT_S
        for state_key in places(document.publisher, digest, document.size):
            chunk = piece(self._store.certified_state, state_key)
            if not chunk:
                raise Refused("documents.withdrawn", digest.hex())
            if monotonic_s() > deadline_s:
                raise Refused("rpc.timeout", f"a download may take {DOWNLOAD_TIMEOUT_S:g} s")
            yield chunk


def headers_of(digest: bytes, document: Document) -> dict[str, str]:
    """Return the headers that make a browser save an untrusted file.

    Names contain only letters, digits, dots and hyphens.
    """
    file_name = f"{document.name}-{document.version}{ENDINGS[document.media_type]}"
    return {
        "Content-Type": document.media_type,
        "Content-Disposition": f'attachment; filename="{file_name}"',
        "X-Content-Type-Options": "nosniff",
        "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'; sandbox",
        "Cache-Control": f"public, max-age={CACHED_S}",
        "ETag": f'"{digest.hex()}"',
    }


def _refused(refusal: Refused) -> web.Response:
    """Return an uncacheable error response, because an unknown document may exist one block later."""
    response = refused(refusal)
    response.headers["Cache-Control"] = "no-store"
    if refusal.code == "rpc.busy":
        response.headers["Retry-After"] = str(RETRY_S)
    return response


def _document_value(digest: bytes, document: Document) -> DocumentValue:
    return DocumentValue(
        Hex32(digest),
        Hex16(document.publisher),
        document.name,
        document.version,
        document.media_type,
        document.size,
        None if document.replaces is None else Hex32(document.replaces),
        document.published_ms,
        document.withdrawn_ms,
    )
