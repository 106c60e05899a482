"""Treat a replaced file as a correction of the letters and reports that point to it.

For example, a hospital stores a discharge letter as a DocumentReference and a Binary, and later replaces only the
Binary. The letter's record has not changed, but its readers must learn that its text has.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from consilium.client.operations.network.history import RecordLine
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.inbox import Item
from consilium.formats.fhir.values import parts, text
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.successors import successors
from consilium.gateway.workflows.inbox import notices
from consilium.gateway.workflows.inbox.reading import NewRecord, Reading

NEARBY_RECORDS_MAX: Final = 200
"""How many of the author's records from the days around a file's versions are searched for its documents."""
DOCUMENT_TYPES: Final = ("DocumentReference", "DiagnosticReport")


def files_in(reading: Reading) -> list[NewRecord]:
    """Return the files whose content has been replaced. A repair or a change of category keeps the content."""

    def is_corrected(new: NewRecord) -> bool:
        entry, earlier = (
            reading.entries.get(record_id) for record_id in (new.line.record, new.baseline or b"")
        )
        if entry is None or entry.type != "Binary" or new.baseline is None:
            return False
        if entry.is_patient_supplied or (entry.is_repair and len(new.new_versions) == 1):
            return False
        content = entry.resource.get("data") or entry.original
        return earlier is None or content != (earlier.resource.get("data") or earlier.original)

    return list(filter(is_corrected, reading.news))


def searches(reading: Reading, files: Sequence[NewRecord], items: Collection[Item]) -> Iterator[set[bytes]]:
    """Yield the records among which to look for the documents: those in the items, and then the nearest ones too.

    Each set includes the files' versions, because only a read that includes a file resolves the links to it.
    """
    lines, authors = reading.lines, {file.line.author for file in files}
    version_ids = {version for file in files for version in file.versions}

    def with_versions(document_ids: set[bytes]) -> set[bytes]:
        current_ids = successors(list(lines.values()), document_ids)
        return {
            record_id
            for record_id in version_ids
            | {current_ids.get(record_id, record_id) for record_id in document_ids}
            if record_id and lines[record_id].visible and not lines[record_id].is_placeholder
        }

    def distance(line: RecordLine) -> tuple[int, int]:
        return min(
            (abs(line.anchored_ms - lines[version].anchored_ms), abs(line.position - lines[version].position))
            for version in version_ids
        )

    item_parts = (part for item in items for part in item.parts if part.resource_type in DOCUMENT_TYPES)
    if known_ids := lines.keys() & {part.record for part in item_parts}:
        yield with_versions(known_ids)
    nearest_lines = sorted((line for line in lines.values() if line.author in authors), key=distance)
    yield with_versions(
        known_ids
        | {line.record for line in nearest_lines[:NEARBY_RECORDS_MAX] if distance(line)[0] <= DAY_MS}
    )


def with_documents(
    reading: Reading, files: Sequence[NewRecord], entries: Mapping[bytes, Entry], known_ids: Collection[bytes]
) -> Reading:
    """Add the documents that point to the files. `entries` must come from one read, which resolves their links."""
    file_ids = {
        name: file.line.record
        for file in files
        for version in file.versions
        for name in (version.hex(), *([entries[version].id] if version in entries else []))
    }
    new_ids, files_by_document = {new.line.record for new in reading.news}, dict[bytes, bytes]()
    for record_id, entry in entries.items():
        attachments = (*notices.attachments(entry.resource), *parts(entry.resource.get("presentedForm")))
        names = (text(file.get("url")).rpartition("Binary/")[2].partition("/")[0] for file in attachments)
        found_ids = sorted(file_ids[name] for name in names if name in file_ids)
        if found_ids and entry.type in DOCUMENT_TYPES:
            files_by_document[record_id] = b"".join(found_ids)
    unchanged_ids = [
        record_id
        for record_id in files_by_document
        if record_id not in new_ids and record_id not in reading.successors.values()
    ]
    unknown_documents = [
        NewRecord(reading.lines[record_id], None, frozenset({record_id}), (record_id,))
        for record_id in unchanged_ids
        if record_id not in known_ids
    ]
    return replace(
        reading,
        news=[*reading.news, *unknown_documents],
        successors={
            **reading.successors,
            **{record_id: record_id for record_id in unchanged_ids if record_id in known_ids},
        },
        entries={**{record_id: entries[record_id] for record_id in unchanged_ids}, **reading.entries},
        corrected_files=files_by_document,
    )
