"""Publish the documents that an institution's trials refer to.

All documents of one type are versions of one name, such as `register.protocol`, because an institution has only a
few hundred names and may have more trials. If it fits, a document is published in the same transaction as the
version that refers to it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from consilium.applications.register.contract import Paper
from consilium.client import CertifiedState, Committed, Session, registry, slices
from consilium.contracts.api import DOCUMENT_BYTES_MAX, MediaType, Publish, Supply, documents
from consilium.ledger.api import Operation, Refused, StateReader

BATCH_BYTES_MAX: Final = 80_000
"""The maximum size of the documents in one transaction, which keeps it within the weight limit."""


class VersionAllocator:
    """Allocates document version numbers. Use a new instance for each call, because others may publish meanwhile."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._state = CertifiedState(session.rpc)
        self._last_versions: dict[str, int] = {}

    async def publish(
        self, content: bytes, document_type: Paper, media_type: MediaType
    ) -> tuple[bytes, list[Operation]]:
        """Return a new document's digest and the operations that upload and then publish it.

        Raises:
            Refused: `documents.bad_size`.
        """
        if not 0 < len(content) <= DOCUMENT_BYTES_MAX:
            raise Refused("documents.bad_size", f"{len(content)} bytes; the limit is {DOCUMENT_BYTES_MAX}")
        document_name, publisher = f"register.{document_type}", self._session.identity
        if document_name not in self._last_versions:
            self._last_versions[document_name] = await self._state.judge(
                partial(_latest_version, publisher=publisher, document_name=document_name)
            )
        version = self._last_versions[document_name] = self._last_versions[document_name] + 1
        digest = documents.document_digest(publisher, document_name, version, media_type, content)
        pieces = [Supply(digest, index, chunk) for index, chunk in enumerate(documents.cut(content))]
        publication = Publish(digest, document_name, version, media_type, len(content))
        return digest, [
            *(registry.operation("documents.supply", piece) for piece in pieces),
            registry.operation("documents.publish", publication),
        ]


async def submit(session: Session, operations: Sequence[Operation]) -> Committed:
    """Submit documents and the operations that refer to them.

    Content that is too large for one transaction is uploaded first, and the rest then takes effect atomically.
    """
    pieces = [operation for operation in operations if operation.name == "documents.supply"]
    if sum(len(operation.body) for operation in pieces) <= BATCH_BYTES_MAX:
        return await session.submit(operations, certified=True)
    for piece_batch in slices(pieces):
        await session.submit(piece_batch)
    return await session.submit(
        [operation for operation in operations if operation not in pieces], certified=True
    )


def _latest_version(state: StateReader, publisher: bytes, document_name: str) -> int:
    """Return the latest version number under a document name, or 0."""
    digests = [
        newest_document.document
        for newest_document in documents.newest_of(state, publisher)
        if newest_document.name == document_name
    ]
    return documents.about(state, digests[0]).version if digests else 0
