"""Read the indexes and bytes of a study's batches, under a decision that the requester has obtained."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import aclosing
from itertools import groupby, islice
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

import msgspec

from consilium.formats.dicom.layout import Batch, BatchIndex, Details, Elements, IndexedInstance, Span
from consilium.gateway.shared.files.reading import OpenContents
from consilium.ledger.errors import Refused
from consilium.runtime.cache import BoundedCache
from consilium.runtime.shared_lookups import wait_shared

CACHED_RECORDS_MAX: Final = 6
"""The number of decrypted records that are kept for viewers, which request one image after another."""
READ_AHEAD_RECORDS: Final = 2
INDEXES_AT_ONCE: Final = 6
LOADED_BYTES_MAX: Final = 128 * 1024 * 1024
"""The limit for an index, a frame or an instance's details, which another member may have written."""
CONVERSIONS_MAX: Final = 2
PIECE_BYTES_MAX: Final = 1024 * 1024
_PATIENT_GROUP: Final = "0010"


class StoredInstance(NamedTuple):
    """An instance in an opened batch. If its file names the wrong patient, `right_patient` has the right one."""

    entry: IndexedInstance
    batch_index: BatchIndex
    batch: Batch
    contents: OpenContents
    right_patient: Elements | None = None

    @property
    def series(self) -> Elements:
        """The attributes of its series."""
        return self.batch_index.series.get(self.entry.series, {})

    def extent(self, span: Span | None = None) -> Extent:
        """Return the place of the file, or of some of its bytes."""
        offset, size_bytes = span or (0, self.entry.size)
        return Extent(self, self.entry.offset + offset, size_bytes)


class Extent(NamedTuple):
    """A run of bytes in an instance's batch."""

    instance: StoredInstance
    offset: int
    size_bytes: int


class _Record(NamedTuple):
    contents: OpenContents
    record_id: bytes
    bytes_max: int


class BatchReader:
    """Reads batches. Its methods raise Refused `gateway.*`."""

    def __init__(self) -> None:
        self.converters = asyncio.Semaphore(CONVERSIONS_MAX)
        """Limits the whole files that are in memory for a change of their transfer syntax."""
        self._indexes: WeakKeyDictionary[OpenContents, dict[bytes, BatchIndex]] = WeakKeyDictionary()
        self._cached_records: BoundedCache[_Record, asyncio.Task[bytes]] = BoundedCache(CACHED_RECORDS_MAX)

    def sweep(self) -> None:
        """Discard the decrypted records whose decision has ended."""
        self._cached_records.discard_if(lambda record, _: not record.contents.until_ms)

    async def indexes(self, contents: OpenContents, batches: Sequence[Batch]) -> list[BatchIndex]:
        """Return the batches' indexes."""
        indexes = self._indexes.setdefault(contents, {})
        missing_ids = [batch.index_id for batch in batches if batch.index_id not in indexes]
        for start in range(0, len(missing_ids), INDEXES_AT_ONCE):
            index_ids = missing_ids[start : start + INDEXES_AT_ONCE]
            fetches = (_fetch(_Record(contents, index_id, LOADED_BYTES_MAX)) for index_id in index_ids)
            for index_id, raw in zip(index_ids, await asyncio.gather(*fetches), strict=True):
                indexes[index_id] = await _decode(raw, BatchIndex)
        return [indexes[batch.index_id] for batch in batches]

    async def details(self, instance: StoredInstance) -> Details:
        """Return an instance's attributes and the places of its large values."""
        details = await _decode(await self.load([Extent(instance, *instance.entry.details)]), Details)
        if instance.right_patient is None:
            return details
        attributes = {
            tag: value for tag, value in details.attributes.items() if not tag.startswith(_PATIENT_GROUP)
        }
        bulk = {tag: span for tag, span in details.bulk.items() if not tag.startswith(_PATIENT_GROUP)}
        return msgspec.structs.replace(
            details, attributes=dict(sorted((attributes | instance.right_patient).items())), bulk=bulk
        )

    async def load(self, extents: Sequence[Extent]) -> bytes:
        """Return the extents' bytes. Also raises Refused `dicom.not_acceptable` if they are too many."""
        if sum(extent.size_bytes for extent in extents) > LOADED_BYTES_MAX:
            raise Refused(
                "dicom.not_acceptable", f"the gateway decodes at most {LOADED_BYTES_MAX} bytes at once"
            )
        return b"".join([piece async for _, piece in self.stream(extents)])

    async def stream(self, extents: Sequence[Extent]) -> AsyncGenerator[tuple[int, bytes]]:
        """Yield the extents' bytes in pieces, each with the position of its extent. A long read bypasses the cache."""
        steps = [(record, list(cuts)) for record, cuts in groupby(_cuts(extents), key=lambda cut: cut[0])]
        fetch = self._cached if len(steps) <= READ_AHEAD_RECORDS else _fetch
        upcoming = (asyncio.ensure_future(fetch(record)) for record, _ in steps)
        fetches = deque(islice(upcoming, READ_AHEAD_RECORDS))
        try:
            for _, cuts in steps:
                content = await fetches.popleft()
                fetches.extend(islice(upcoming, 1))
                for _, position, start, end in cuts:
                    if end > len(content):
                        raise _damaged()
                    yield position, content[start:end]
        finally:
            for pending in fetches:
                pending.cancel()
            await asyncio.gather(*fetches, return_exceptions=True)

    async def _cached(self, record: _Record) -> bytes:
        task = self._cached_records.get(record)
        if task is None or (task.done() and task.exception()):
            task = self._cached_records[record] = asyncio.create_task(_fetch(record), name="gateway.images")
        return await wait_shared(task)


def _cuts(extents: Sequence[Extent]) -> Iterator[tuple[_Record, int, int, int]]:
    """Yield each piece's record, the position of its extent, and its start and end in the record."""
    for position, (instance, offset, remaining_bytes) in enumerate(extents):
        pack_bytes, content_ids = instance.batch_index.pack_bytes, instance.batch.content_ids
        if offset + remaining_bytes > pack_bytes * len(content_ids):
            raise _damaged()
        while remaining_bytes:
            number, start = divmod(offset, pack_bytes)
            size_bytes = min(remaining_bytes, pack_bytes - start, PIECE_BYTES_MAX)
            yield (
                _Record(instance.contents, content_ids[number], pack_bytes),
                position,
                start,
                start + size_bytes,
            )
            offset, remaining_bytes = offset + size_bytes, remaining_bytes - size_bytes


async def _fetch(record: _Record) -> bytes:
    if (await record.contents.header(record.record_id)).payload_bytes > record.bytes_max:
        raise _damaged()
    async with aclosing(record.contents.stream(record.record_id)) as pieces:
        return b"".join([piece async for piece in pieces])


async def _decode[T](raw: bytes, model: type[T]) -> T:
    try:
        return await asyncio.to_thread(lambda: msgspec.json.decode(raw, type=model))
    except msgspec.DecodeError, UnicodeError, RecursionError:
        raise _damaged() from None


def _damaged() -> Refused:
    return Refused(
        "gateway.records_missing", "the study's index is damaged, or was written by a newer release"
    )
