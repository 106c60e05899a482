"""Protect the records of one chart that have become sensitive since they were stored.

For example, a CT study is stored as general, and then its HIV order arrives. The study gets a new version in that
category, which names copies of its images. Custodians refuse its earlier versions from then on. Only the encrypted
study names the old images, so each of them gets an empty later version, which makes custodians refuse them too.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, TypeAlias

from consilium.client.content_ids import content_ids_in, with_copies
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.documents import part2_notice
from consilium.client.operations.records.contents import Content, copy_of, own_key, store_contents
from consilium.client.operations.records.moved_images import ImageRenamer
from consilium.client.operations.records.records import Payload, place_for
from consilium.client.session import Session, new_id, slices
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.kernel.classes import ADOLESCENT
from consilium.contracts.records.records import RECORDS
from consilium.contracts.registry import operation
from consilium.contracts.writing.corrections import Correct
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.classification.table import Table
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.reconciliation import OwnRecord, read_own_record
from consilium.ingest.reclassification.stored_chart import CurrentRecord, StoredChart
from consilium.ingest.revisions import with_categories

BUNDLE_VERSIONS_MAX: Final = 100
BUNDLE_BYTES_MAX: Final = 32 * 1024 * 1024
PASSES: Final = 3
"""The first pass protects the records, the second their parts, and the third their old images and earlier readers."""
_EMPTY_HEADER: Final = HeaderFields("Binary", "", "application/octet-stream")

ContentWriter: TypeAlias = Callable[[tuple[int, ...], Sequence[Content]], Awaitable[list[bytes]]]


def content_writer(session: Session, patient: bytes, class_map: ClassMap) -> ContentWriter:
    """Return a writer of files for a program, which keeps large ciphertext in the temporary folder until it is sent."""

    async def store(categories: tuple[int, ...], contents: Sequence[Content]) -> list[bytes]:
        contents = [
            replace(content, header=part2_notice.labelled(content.header, categories)) for content in contents
        ]
        place = await place_for(session, patient, categories, class_map)
        await store_contents(session, place, contents, Path(tempfile.gettempdir()))
        return [content.record_id for content in contents]

    return store


@dataclass(frozen=True, slots=True)
class VersionWriter:
    """Writes protected versions to one chart, as the institution of `session`.

    Attributes:
        record: Records new versions, and links each to the one that it replaces.
        store: Stores files under some categories, and returns their ids.
        report_unprotected: Reports a record that cannot be read, and therefore keeps its category.
    """

    session: Session
    table: Table
    record: Callable[[DeduplicationResult], Awaitable[None]]
    store: ContentWriter
    report_unprotected: Callable[[RecordFingerprint], Awaitable[None]]

    async def write_versions(
        self, chart: StoredChart, records: Sequence[CurrentRecord], renamer: ImageRenamer | None = None
    ) -> None:
        """Give each record a version in the categories that it has gained, with copies of its files."""
        changes, size_bytes = DeduplicationResult(), 0
        for record in records:
            if (own_record := await read_own_record(self.session, record.version.record)) is None:
                await self.report_unprotected(record.version)
                continue
            if (
                record.content_ids
                or len(changes.payloads) == BUNDLE_VERSIONS_MAX
                or size_bytes > BUNDLE_BYTES_MAX
            ):
                await self.record(changes)
                changes, size_bytes = DeduplicationResult(), 0
            if await asyncio.to_thread(
                self._is_adolescent_care, own_record, record.stored.gained, chart.birth_date
            ):
                record.stored.gain([ADOLESCENT])
            record_id, categories = new_id(), chart.categories_for(record)
            header = with_categories(own_record.header, record.stored.gained, self.table)
            raw = await self._with_copies(chart, record, own_record.raw, header, renamer)
            changes.payloads.append(Payload(raw, header, categories, record_id))
            changes.fingerprints.append(
                record.version._replace(record=record_id, earlier=record.version.record)
            )
            changes.corrected[record_id] = record.version.record
            changes.history[record_id] = list(record.history)
            changes.completed.add(record_id)
            size_bytes += len(raw)
        await self.record(changes)

    def _is_adolescent_care(
        self, own_record: OwnRecord, categories: Collection[int], birth_date: str
    ) -> bool:
        resources = [SourcedResource(None, own_record.resource)]
        (classification,) = classify(
            resources, self.table, birth_date=birth_date, imported_classes=[tuple(categories)]
        )
        return any(reason.rule == "minor" for reason in classification.reasons)

    async def _with_copies(
        self,
        chart: StoredChart,
        record: CurrentRecord,
        raw: bytes,
        header: HeaderFields,
        renamer: ImageRenamer | None,
    ) -> bytes:
        """Copy a record's content to its new categories, and return the record with the ids of the copies."""
        source_ids = [
            content_id
            for content_id in record.content_ids
            if (line := chart.lines.get(content_id)) and line.visible
        ]
        copies = {
            source_id: copy_of(*await own_key(self.session, source_id, entry), header)
            for source_id, entry in zip(
                source_ids, await self.session.states(RECORDS, source_ids), strict=True
            )
            if entry is not None
        }
        if not copies:
            return raw
        if renamer is not None:
            copies = {source_id: renamer.renamed(source_id, copy) for source_id, copy in copies.items()}
        copy_ids = await self.store(chart.categories_for(record), list(copies.values()))
        return with_copies(raw, dict(zip(copies, copy_ids, strict=True)))

    async def close_old_content(self, chart: StoredChart) -> None:
        """Give a protected later version to each content record that only less protected versions name."""
        needed_ids = {content_id for record in chart.records.values() for content_id in record.content_ids}
        for record in chart.records.values():
            old_ids: dict[bytes, None] = {}
            for line in chart.open_versions(record):
                if (old_version := await read_own_record(self.session, line.record)) is not None:
                    content_ids = await asyncio.to_thread(content_ids_in, old_version.raw)
                    old_ids |= dict.fromkeys(chart.open_content(record, content_ids))
            newest_ids = {chart.newest_id(old_id) for old_id in old_ids.keys() - needed_ids}
            if not (open_ids := chart.open_content(record, sorted(newest_ids))):
                continue
            empty_contents = [Content([b"\0"], 1, _EMPTY_HEADER) for _ in open_ids]
            later_ids = await self.store(chart.categories_for(record), empty_contents)
            links = [
                operation("corrections.correct", Correct(later_id, open_id, []))
                for later_id, open_id in zip(later_ids, open_ids, strict=True)
            ]
            for batch in slices(links):
                await self.session.submit(batch)
            needed_ids.update(old_ids)  # Another record may share them, and must not link them again.
