"""Receive DICOM files into encrypted spools, and group them by study and patient."""

from __future__ import annotations

import asyncio
import hashlib
import io
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field
from typing import Any, BinaryIO, Final, NamedTuple

import msgspec

from consilium.formats.dicom import attributes as tags
from consilium.formats.dicom.imaging_study import new_study
from consilium.formats.dicom.instances import InstanceReader
from consilium.formats.dicom.layout import Elements, IndexedInstance
from consilium.gateway.shared.files.spool import BLOCK_BYTES, Spool
from consilium.ingest.classification import imaging
from consilium.ingest.classification.table import Table
from consilium.ledger.errors import Refused

IN_MEMORY_BYTES_MAX: Final = 4 * 1024 * 1024
"""A larger file is parsed from the spool."""
SUMMARY_BYTES_MAX: Final = 32 * 1024
"""The limit for the names, numbers and descriptions of one file, which stay in memory."""
SUMMARIES_BYTES_MAX: Final = 16 * 1024 * 1024
_SERIES_TAGS: Final = (
    *(
        tags.SERIES_UID,
        tags.SERIES_NUMBER,
        tags.SERIES_DESCRIPTION,
        tags.MODALITY,
        tags.BODY_PART,
        tags.REQUESTS,
    ),
    *(
        "00080021",
        "00080031",
        "00400244",
        "00400245",
    ),  # The dates and times of the series and its procedure step
)


class Summary(msgspec.Struct, frozen=True):
    """What a file says about its patient, study and series. Most files of a series share one summary."""

    study_uid: str
    patient_id: str
    issuers: tuple[str, ...]
    demographics: dict[str, Any]
    study: dict[str, Any]
    series: Elements
    categories: list[int]
    linked_names: list[str]
    is_document: bool


class ReceivedFile(NamedTuple):
    """A valid file, with the places of its bytes and its details in the upload's spools."""

    entry: IndexedInstance
    summary: Summary
    content: range
    details: range


@dataclass(slots=True)
class Upload:
    """The files of one request."""

    contents: Spool
    details: Spool
    table: Table
    _reader: InstanceReader = field(default_factory=InstanceReader)
    _summaries: dict[bytes, Summary] = field(default_factory=dict)
    _summaries_bytes: int = 0

    async def receive(self, pieces: AsyncIterator[bytes]) -> ReceivedFile:
        """Spool and read a file. Raises Refused `dicom.invalid`, `gateway.too_large` or `vault.no_room`."""
        start, first_pieces = self.contents.size, []
        async for piece in pieces:
            await self.contents.write(piece)
            if self.contents.size - start <= IN_MEMORY_BYTES_MAX:
                first_pieces.append(piece)
        span = range(start, self.contents.size)
        entry, summary, details, inflated = await asyncio.to_thread(self._read, span, first_pieces)
        await self.contents.write(inflated)
        await self.details.write(details)
        details_span = range(self.details.size - len(details), self.details.size)
        return ReceivedFile(entry, summary, range(start, self.contents.size), details_span)

    def _read(self, span: range, pieces: Iterable[bytes]) -> tuple[IndexedInstance, Summary, bytes, bytes]:
        file: BinaryIO = io.BytesIO(b"".join(pieces))
        if len(span) > IN_MEMORY_BYTES_MAX:
            file, pieces = (
                io.BufferedReader(_SpooledFile(self.contents, span), BLOCK_BYTES),
                self.contents.read(span),
            )
        entry, details, inflated = self._reader.read(file, len(span))
        digest = hashlib.blake2b(digest_size=32)
        for piece in pieces:
            digest.update(piece)
        entry = msgspec.structs.replace(entry, digest=digest.hexdigest())
        return entry, self._summarise(details.attributes), msgspec.json.encode(details), inflated

    def _summarise(self, attributes: Elements) -> Summary:
        summary = Summary(
            study_uid=tags.text_of(attributes, tags.STUDY_UID),
            patient_id=tags.text_of(attributes, tags.PATIENT_ID),
            issuers=tags.issuers_of(attributes),
            demographics=tags.demographics_of(attributes),
            study=new_study(attributes),
            series=tags.selected(attributes, _SERIES_TAGS),
            categories=sorted(imaging.categories_of(attributes, self.table)),
            linked_names=sorted(imaging.linked_names(attributes)),
            is_document=imaging.is_document(attributes),
        )
        if len(key := msgspec.json.encode(summary)) > SUMMARY_BYTES_MAX:
            raise Refused(
                "dicom.invalid", f"its names and descriptions have more than {SUMMARY_BYTES_MAX} bytes"
            )
        self._summaries_bytes += 0 if key in self._summaries else len(key)
        if self._summaries_bytes > SUMMARIES_BYTES_MAX:
            raise Refused(
                "gateway.too_large", "the request has too many series, so send them in several requests"
            )
        return self._summaries.setdefault(key, summary)


class _SpooledFile(io.RawIOBase):
    """A part of a spool, as a file that can seek."""

    def __init__(self, spool: Spool, span: range) -> None:
        self._spool, self._span, self._position = spool, span, 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._position = offset + (0, self._position, len(self._span))[whence]
        return self._position

    def readinto(self, buffer: Any) -> int:
        piece = next(self._spool.read(self._span[self._position : self._position + len(buffer)]), b"")
        buffer[: len(piece)] = piece
        self._position += len(piece)
        return len(piece)
