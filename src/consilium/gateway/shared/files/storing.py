"""Encrypt streams as a patient's content records, and anchor them as one bundle.

The ingestion queue never holds the content, so a large upload does not delay other writes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from consilium.client.custody.encrypted_files import READ_BYTES, envelope_bytes
from consilium.client.documents import part2_notice
from consilium.client.operations.records.contents import Content as Content, store_contents
from consilium.client.operations.records.records import (
    Place,
    place_for,
)
from consilium.client.rpc.streaming import vault_room
from consilium.client.session import Session
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.records import records
from consilium.gateway.shared.files.spool import Spool, require_room, require_size
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

ENROLMENT_WAIT: Final = Retry(first_s=0.1, max_s=1.0, within_s=30.0)
"""The wait for a patient whose registration is still in the ingestion queue."""
UPLOADS_AT_ONCE: Final = 3
"""The number of records that are encrypted and sent at once. The other threads and vault slots stay free."""


class ContentStore:
    """Stores content as the institution. `class_map_of` returns a patient's category map, if the gateway has it."""

    def __init__(
        self, session: Session, folder: Path, class_map_of: Callable[[bytes], Awaitable[ClassMap | None]]
    ) -> None:
        self._session = session
        self._folder = folder
        self.class_map_of: Final = class_map_of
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
        largest_bytes = envelope_bytes(max(content.size for content in contents))
        await asyncio.to_thread(require_room, self._folder, largest_bytes)
        contents = [
            replace(content, header=part2_notice.labelled(content.header, classes)) for content in contents
        ]
        await store_contents(
            self._session, await self.place(patient, classes), contents, self._folder, self._slots
        )
        return [content.record_id for content in contents]

    async def place(self, patient: bytes, classes: tuple[int, ...]) -> Place:
        """Return where a patient's content of these categories belongs. Raises Refused `records.*`."""
        await ENROLMENT_WAIT.poll(
            lambda: self._session.state(records.PATIENTS, patient), lambda state: state is not None
        )
        return await place_for(self._session, patient, classes, await self.class_map_of(patient))
