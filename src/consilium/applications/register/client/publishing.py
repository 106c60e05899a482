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

TOGETHER_BYTES_MAX: Final = 80_000
"""The maximum size of the documents in one transaction, which keeps it within the weight limit."""


class VersionAllocator:
    """Allocates document version numbers. Use a new instance for each call, because others may publish meanwhile."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._state = CertifiedState(session.rpc)
        self._last: dict[str, int] = {}

    async def publish(
        self, content: bytes, paper: Paper, media_type: MediaType
    ) -> tuple[bytes, list[Operation]]:
        """Return a new document's digest and the operations that upload and then publish it.

        Raises:
            Refused: `documents.bad_size`.
        """
        if not 0 < len(content) <= DOCUMENT_BYTES_MAX:
            raise Refused("documents.bad_size", f"{len(content)} bytes; the limit is {DOCUMENT_BYTES_MAX}")
        name, publisher = f"register.{paper}", self._session.identity
        if name not in self._last:
            self._last[name] = await self._state.judge(partial(_newest, publisher=publisher, name=name))
        number = self._last[name] = self._last[name] + 1
        digest = documents.document_digest(publisher, name, number, media_type, content)
        pieces = [Supply(digest, place, one) for place, one in enumerate(documents.cut(content))]
        last = Publish(digest, name, number, media_type, len(content))
        return digest, [
            *(registry.operation("documents.supply", one) for one in pieces),
            registry.operation("documents.publish", last),
        ]


async def submit(session: Session, operations: Sequence[Operation]) -> Committed:
    """Submit documents and the operations that refer to them.

    Content that is too large for one transaction is uploaded first, and the rest then takes effect atomically.
    """
    pieces = [one for one in operations if one.name == "documents.supply"]
    if sum(len(one.body) for one in pieces) <= TOGETHER_BYTES_MAX:
        return await session.submit(operations, certified=True)
    for part in slices(pieces):
        await session.submit(part)
    return await session.submit([one for one in operations if one not in pieces], certified=True)


def _newest(state: StateReader, publisher: bytes, name: str) -> int:
    """Return the latest version number under a document name, or 0."""
    found = [one.document for one in documents.newest_of(state, publisher) if one.name == name]
    return documents.about(state, found[0]).version if found else 0
