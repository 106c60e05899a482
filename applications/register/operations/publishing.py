"""How an institution publishes what its trials name: documents of its own, numbered through.

All papers of a kind stand under one name, `register.protocol` say: an institution has some hundred names for ever, and
may have more trials than that. What is published goes in one transaction with what names it, where it fits.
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
"""Of documents in one transaction: then its weight fits too."""


class Desk:
    """Where documents get their numbers. One is for one call: others may publish meanwhile."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._state = CertifiedState(session.rpc)
        self._last: dict[str, int] = {}

    async def publish(
        self, content: bytes, paper: Paper, media_type: MediaType
    ) -> tuple[bytes, list[Operation]]:
        """The digest of a document that is yet to be published, and the operations that do it, the last of which makes
        it one. Raises Refused `documents.bad_size`."""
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
    """Hand in documents and what names them. What is too long for one transaction goes before the rest, which takes
    effect together."""
    pieces = [one for one in operations if one.name == "documents.supply"]
    if sum(len(one.body) for one in pieces) <= TOGETHER_BYTES_MAX:
        return await session.submit(operations, certified=True)
    for part in slices(pieces):
        await session.submit(part)
    return await session.submit([one for one in operations if one not in pieces], certified=True)


def _newest(state: StateReader, publisher: bytes, name: str) -> int:
    """The number of the newest document under a name, or 0."""
    found = [one.document for one in documents.newest_of(state, publisher) if one.name == name]
    return documents.about(state, found[0]).version if found else 0
