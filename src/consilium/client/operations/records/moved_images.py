"""Take the wrong patient out of a study's files while they are copied to the right chart.

For example, a CT study moves from Ada's chart to Eva's. Each copied file then has Eva's account as its Patient ID, and
none of Ada's details, so no export or download shows them. The stored attributes name no patient, which makes DICOMweb
hold the files until the archive sends corrected ones.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec

from consilium.client.operations.records.contents import Content
from consilium.formats.dicom.attributes import BIRTH_DATE, PATIENT_ID, date_of, text_of
from consilium.formats.dicom.layout import Batch, BatchIndex, Details
from consilium.formats.dicom.renaming import DEFLATED, Patch, patient_patches
from consilium.ledger.errors import Refused

BEGINNING_BYTES_MAX: Final = 4 * 1024 * 1024
"""A file's patient must be within this many bytes of its start."""
_PATIENT_TAGS: Final = ("0010", "04000561")
"""The patient's group, and the attributes that an archive has replaced."""


class ImageRenamer:
    """Rewrites content records for `patient`.

    `open_copy` describes a new copy of a record. `is_hers` says whether a Patient ID and a birth date are already hers.
    """

    def __init__(
        self,
        patient: bytes,
        open_copy: Callable[[bytes], Awaitable[Content]],
        is_hers: Callable[[str, str], Awaitable[bool]] | None = None,
    ) -> None:
        self._patient_id, self._open_copy, self._is_hers = patient.hex(), open_copy, is_hers
        self._last_record = b"", b""
        self.has_wrong_patient = False
        """Whether a file still has another patient's details, because no earlier copy has removed them."""
        self._patches: defaultdict[bytes, list[Patch]] = defaultdict(list)

    async def prepare(self, batches: Sequence[Batch]) -> None:
        """Find what must change in the batches. Raises Refused `records.names_wrong_patient`, and as `open_copy`."""
        try:
            for batch in batches:
                await self._prepare_batch(batch)
        except (ValueError, IndexError, msgspec.DecodeError) as error:
            advice = "delete the study, and let the archive send it for the right patient"
            raise Refused(
                "records.names_wrong_patient", f"the patient in a file cannot be replaced; {advice}"
            ) from error

    def renamed(self, source_id: bytes, copy: Content) -> Content:
        """Return the copy of a record with its changes."""

        def patched(pieces: Iterable[bytes]) -> Iterator[bytes]:
            content = bytearray().join(pieces)
            for offset, replacement in self._patches[source_id]:
                content[offset : offset + len(replacement)] = replacement
            yield bytes(content)

        async def source() -> AsyncIterator[bytes]:
            yield next(patched([await _plaintext(copy)]))

        return (
            replace(copy, pieces=patched(copy.pieces), source=source())
            if source_id in self._patches
            else copy
        )

    async def _prepare_batch(self, batch: Batch) -> None:
        raw_index = await self._load(batch.index_id)
        index = await asyncio.to_thread(partial(msgspec.json.decode, type=BatchIndex), raw_index)

        def cuts(offset: int, size_bytes: int) -> Iterator[tuple[bytes, int, int]]:
            """Yield the record, start and end of each piece of a run of bytes."""
            while size_bytes:
                number, start = divmod(offset, index.pack_bytes)
                end = min(start + size_bytes, index.pack_bytes)
                yield batch.content_ids[number], start, end
                offset, size_bytes = offset + end - start, size_bytes - (end - start)

        async def read(offset: int, size_bytes: int) -> bytes:
            return b"".join(
                [(await self._load(pack_id))[start:end] for pack_id, start, end in cuts(offset, size_bytes)]
            )

        def write(offset: int, replacement: bytes) -> None:
            for pack_id, start, end in cuts(offset, len(replacement)):
                self._patches[pack_id].append((start, replacement[: end - start]))
                replacement = replacement[end - start :]

        misnamed_files = []
        for instance in index.instances:  # All details come before the first file.
            number, birth_date, unnamed = await asyncio.to_thread(
                _without_patient, await read(*instance.details)
            )
            is_hers = number == self._patient_id or (
                self._is_hers and await self._is_hers(number, birth_date)
            )
            if not is_hers:
                write(instance.details[0], unnamed)
                misnamed_files.append(instance)
                self.has_wrong_patient |= bool(unnamed)
        for instance in misnamed_files:
            syntax = instance.transfer_syntax
            beginning = await read(
                instance.offset,
                instance.size if syntax == DEFLATED else min(instance.size, BEGINNING_BYTES_MAX),
            )
            for offset, replacement in await asyncio.to_thread(
                patient_patches, beginning, syntax, self._patient_id
            ):
                write(instance.offset + offset, replacement)

    async def _load(self, record_id: bytes) -> bytes:
        if self._last_record[0] != record_id:
            self._last_record = record_id, await _plaintext(await self._open_copy(record_id))
        return self._last_record[1]


async def _plaintext(copy: Content) -> bytes:
    return b"".join(copy.pieces if copy.source is None else [piece async for piece in copy.source])


def _without_patient(raw_details: bytes) -> tuple[str, str, bytes]:
    """Return an instance's Patient ID and birth date, and details of the same size without them, if it has any."""
    details = msgspec.json.decode(raw_details, type=Details)
    number, birth_date = text_of(details.attributes, PATIENT_ID), date_of(details.attributes, BIRTH_DATE)
    patient_tags = [tag for tag in details.attributes if tag.startswith(_PATIENT_TAGS)]
    for tag in patient_tags:
        del details.attributes[tag]
        details.bulk.pop(tag, None)
    return number, birth_date, msgspec.json.encode(details).ljust(len(raw_details)) if patient_tags else b""
