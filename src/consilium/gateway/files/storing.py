"""Encrypt streams as a patient's content records, and anchor them as one bundle.

The ingestion queue never holds the content, so a large upload does not delay other writes.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from consilium.client.content_ids import new_content_id
from consilium.client.crypto.envelope import Context, HeaderFields, Seals
from consilium.client.crypto.record_streams import seal_pieces
from consilium.client.custody.encrypted_files import READ_BYTES, envelope_bytes
from consilium.client.documents import part2_notice
from consilium.client.operations.records.records import (
    UNSORTED_PER_TRANSACTION,
    Author,
    Place,
    author_of,
    place_for,
)
from consilium.client.rpc.streaming import put_envelope, vault_room
from consilium.client.session import Session, new_id
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.records import records
from consilium.gateway.files.spool import Spool, require_room, require_size
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

ENROLMENT_WAIT: Final = Retry(first_s=0.1, max_s=1.0, within_s=30.0)
"""The wait for a patient whose registration is still in the ingestion queue."""
UPLOADS_AT_ONCE: Final = 3
"""The number of records that are encrypted and sent at once. The other threads and vault slots stay free."""


@dataclass(frozen=True, slots=True)
class Content:
    """The `size` bytes of one new content record. `pieces` is read once, in a thread, like `Spool.read`."""

    pieces: Iterable[bytes]
    size: int
    header: HeaderFields
    record_id: bytes = field(default_factory=new_content_id)


class ContentStore:
    """Stores content as the institution. `class_map_of` returns a patient's category map, if the gateway has it."""

    def __init__(
        self, session: Session, folder: Path, class_map_of: Callable[[bytes], Awaitable[ClassMap | None]]
    ) -> None:
        self._session = session
        self._folder = folder
        self._class_map_of = class_map_of
        self._slots = asyncio.Semaphore(UPLOADS_AT_ONCE)

    def spool(self) -> Spool:
        """Return an empty spool, which the caller must use with `async with`."""
        return Spool(self._folder)

    async def require_room(self, size: int) -> None:
        """Check an upload's size. Raises Refused `gateway.too_large`, `vault.no_room` or `rpc.*`."""
        require_size(size)
        rpc = self._session.rpc
        if (
            size > READ_BYTES
            and envelope_bytes(size) > (await vault_room(rpc.urls[0], rpc.token, rpc.tls)).free
        ):
            raise Refused("vault.no_room", f"the node's disk has no space for {size} bytes")

    async def store(
        self, patient: bytes, classes: tuple[int, ...], contents: Sequence[Content]
    ) -> list[bytes]:
        """Store contents under these sensitivity categories, and return their ids once they can be read.

        None of them is visible before all are anchored. The caller must have authorised the write.

        Raises:
            Refused: `records.*`, `erasure.erased`, `vault.no_room` or `rpc.*`.
        """
        if not 1 <= len(contents) <= records.BUNDLE_RECORDS_MAX:
            raise Refused(
                "records.bundle_too_large", f"a bundle has 1 to {records.BUNDLE_RECORDS_MAX} records"
            )
        await self.require_room(sum(content.size for content in contents))
        session, bundle_id = self._session, new_id()
        await ENROLMENT_WAIT.poll(
            lambda: session.state(records.PATIENTS, patient), lambda state: state is not None
        )
        author = await author_of(session)
        place = await place_for(session, patient, classes, await self._class_map_of(patient))
        seals_by_record = {}
        for content in contents:
            header = part2_notice.labelled(content.header, classes)
            async with self._slots:
                seals_by_record[content.record_id] = await self._upload(content, header, author, place)
        operations = place.anchors(bundle_id, seals_by_record)
        for start in range(0, len(operations), UNSORTED_PER_TRANSACTION):
            end = start + UNSORTED_PER_TRANSACTION
            await session.submit(operations[start:end], certified=end >= len(operations))
        return [content.record_id for content in contents]

    async def _upload(self, content: Content, header: HeaderFields, author: Author, place: Place) -> Seals:
        rpc = self._session.rpc
        context = Context(
            self._session.chain_id, content.record_id, place.compartment, place.epoch, author.institution
        )
        pieces, seals = seal_pieces(
            content.pieces, content.size, context, place.point, author.keys, place.custodians, header
        )
        if content.size <= READ_BYTES:
            await rpc.put_envelopes([await asyncio.to_thread(b"".join, pieces)])
            return seals()
        await asyncio.to_thread(require_room, self._folder, envelope_bytes(content.size))
        # The vault needs the envelope's digest before its content.
        envelope_file = await asyncio.to_thread(lambda: tempfile.TemporaryFile(dir=self._folder))  # noqa: SIM115

        async def envelope_pieces() -> AsyncIterator[bytes]:
            await asyncio.to_thread(envelope_file.seek, 0)
            while piece := await asyncio.to_thread(envelope_file.read, READ_BYTES):
                yield piece

        try:
            await asyncio.to_thread(envelope_file.writelines, pieces)
            await put_envelope(rpc.urls[0], seals().digest, rpc.token, envelope_pieces(), rpc.tls)
        finally:
            await asyncio.to_thread(envelope_file.close)
        return seals()
