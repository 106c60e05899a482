"""Store streams as content records, and copy such records to another patient or category."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from consilium.client.content_ids import new_content_id
from consilium.client.crypto.envelope import Context, HeaderFields, Seals
from consilium.client.crypto.record_streams import BEGINNING_BYTES, seal_pieces, split_head
from consilium.client.crypto.records import data_key_as_author
from consilium.client.custody.encrypted_files import READ_BYTES, envelope_bytes
from consilium.client.custody.partial_files import require_disk_space
from consilium.client.custody.record_keys import RangeSource, RecordKey
from consilium.client.operations.records.records import UNSORTED_PER_TRANSACTION, Author, Place, author_of
from consilium.client.rpc.streaming import put_envelope
from consilium.client.session import Session, new_id
from consilium.contracts.records import records

PIECE_WAIT_S: Final = 120.0
"""How long a copy waits for the next piece of its source."""


@dataclass(frozen=True, slots=True)
class Content:
    """The `size` bytes of one new content record. `pieces` is read once, in a thread, like `Spool.read`.

    A copy also has its `source`, from which a small one is read without keeping a thread waiting.
    """

    pieces: Iterable[bytes]
    size: int
    header: HeaderFields
    record_id: bytes = field(default_factory=new_content_id)
    source: AsyncIterator[bytes] | None = None


def copy_of(key: RecordKey, sources: Sequence[RangeSource], header: HeaderFields) -> Content:
    """Describe a copy of a record. The running event loop downloads the record while the copy is stored.

    Args:
        key: The record's key.
        sources: The sources of its envelope.
        header: The copy's header. The copy keeps the record's media type.

    Returns:
        The content of a new record.
    """
    loop, plaintext = asyncio.get_running_loop(), key.plaintext(sources)

    async def next_piece() -> bytes:
        return await anext(plaintext, b"")

    def pieces() -> Iterator[bytes]:
        while piece := asyncio.run_coroutine_threadsafe(next_piece(), loop).result(PIECE_WAIT_S):
            yield piece

    header = msgspec.structs.replace(header, media_type=key.header.fields.media_type)
    return Content(pieces(), key.header.payload_bytes, header, source=plaintext)


async def own_key(
    session: Session, record_id: bytes, entry: records.Record
) -> tuple[RecordKey, list[RangeSource]]:
    """Unlock a record of the session's institution without downloading it.

    Args:
        record_id: The record's id.
        entry: The record's state entry.

    Returns:
        The record's key, and the institution's own vault as its source.

    Raises:
        Refused: `vault.*`, `sealing.*` or `rpc.*`.
    """
    vault = partial(session.rpc.envelope_range, entry.envelope)
    context = Context(session.chain_id, record_id, entry.compartment, entry.epoch, entry.author)
    beginning = await vault(0, BEGINNING_BYTES)
    data_key = data_key_as_author(split_head([beginning]).head, context, session.wallet.point_secret)
    return RecordKey.of(context, entry, data_key, beginning), [vault]


async def store_contents(
    session: Session,
    place: Place,
    contents: Sequence[Content],
    folder: Path,
    slots: asyncio.Semaphore | None = None,
) -> None:
    """Encrypt contents, store them on the institution's node, and anchor them as one bundle.

    Args:
        place: The compartments and keys to encrypt to.
        contents: The new records.
        folder: A folder with space for the largest envelope.
        slots: Limits how many records are encrypted at once.

    Raises:
        Refused: `records.*`, `erasure.erased`, `cli.no_room`, `vault.no_room` or `rpc.*`.
    """
    author, seals_by_record = await author_of(session), {}
    for content in contents:
        async with slots or nullcontext():
            seals_by_record[content.record_id] = await _upload(session, folder, content, author, place)
    operations = place.anchors(new_id(), seals_by_record)
    for start in range(0, len(operations), UNSORTED_PER_TRANSACTION):
        end = start + UNSORTED_PER_TRANSACTION
        await session.submit(operations[start:end], certified=end >= len(operations))


async def _upload(session: Session, folder: Path, content: Content, author: Author, place: Place) -> Seals:
    rpc = session.rpc
    context = Context(session.chain_id, content.record_id, place.compartment, place.epoch, author.institution)
    plaintext = content.pieces
    if content.source is not None and content.size <= READ_BYTES:
        plaintext = [piece async for piece in content.source]
    pieces, seals = seal_pieces(
        plaintext, content.size, context, place.point, author.keys, place.custodians, content.header
    )
    if content.size <= READ_BYTES:
        await rpc.put_envelopes([await asyncio.to_thread(b"".join, pieces)])
        return seals()
    await asyncio.to_thread(require_disk_space, folder, envelope_bytes(content.size))
    # The vault needs the envelope's digest before its content.
    envelope_file = await asyncio.to_thread(lambda: tempfile.TemporaryFile(dir=folder))  # noqa: SIM115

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
