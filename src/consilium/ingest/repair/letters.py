"""Plan the reclassification of the letters that an institution stored as restricted before it screened letters.

A reclassified letter gets a new version with the same bytes. The plan leaves a letter alone if anything but the rule
for free text may have restricted it, such as a label, a move by staff, or a category that an earlier version passed on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal, NamedTuple

import msgspec

from consilium.client.events import wait_until_visible
from consilium.client.operations.charts.moving import made_of
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.operations.records.records import Payload, general_compartment
from consilium.client.session import Session, new_id
from consilium.client.wallet.classes import ClassMap
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.contracts.writing.corrections import VERSIONS_MAX
from consilium.ingest.classification.classifier import Classified
from consilium.ingest.classification.file_text import FileText
from consilium.ingest.classification.letters import (
    LETTER_TYPES,
    SCREENED_LABEL,
    LetterScreen,
    file_digest,
    is_letter,
)
from consilium.ingest.classification.links import SourcedResource
from consilium.ingest.classification.scans import recognised_images, with_recognised_text
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.letters_notice import NOTICE_PERIOD_MS, has_standing_consent, notice_id
from consilium.ingest.matching.catching_up import require_recent_block
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.reconciliation import OwnRecord, read_versions
from consilium.ingest.matching.record_index import RecordIndex, last_record
from consilium.ingest.payloads import REPAIR_LABEL_PREFIX
from consilium.ingest.revisions import categories_of
from consilium.ingest.validation.bundle import Bundle, Entry, PatientKey

LetterStep = Literal["preview", "notify", "apply"]
_Stored = list[tuple[RecordFingerprint, OwnRecord]]
_CANDIDATE_TYPES: Final = LETTER_TYPES | {"Binary"}
_CONTEXT_TYPES: Final = frozenset(
    {"Encounter", "HealthcareService", "Location", "Organization", "Practitioner", "PractitionerRole"}
)


class LetterChange(NamedTuple):
    """A stored letter with its new categories."""

    record: bytes
    resource_type: str
    categories: tuple[str, ...]


class ReadFile(NamedTuple):
    """The digest of a file that has now been read, and the recognised text of its letters' scans by their digests."""

    digest: bytes
    scans: Mapping[bytes, FileText]


@dataclass(slots=True)
class LetterPlan:
    """The reclassification of one chart's letters.

    Attributes:
        kept: The number of restricted letters that keep their categories.
        unread: The classifications of those letters.
        needs_notice: Whether the patient has a standing consent, and has not been told.
        waits_until_ms: The end of the patient's notice period, or 0 if none is running.
    """

    patient: bytes
    letters: list[LetterChange] = field(default_factory=list)
    kept: int = 0
    unread: list[Classified] = field(default_factory=list)
    needs_notice: bool = False
    waits_until_ms: int = 0
    is_applied: bool = False
    changes: DeduplicationResult = field(default_factory=DeduplicationResult)


async def plan_letters(
    session: Session,
    patient: bytes,
    index: RecordIndex,
    classifier: ImportClassifier,
    class_map: ClassMap | None,
    read_file: ReadFile | None = None,
) -> LetterPlan:
    """Screen the institution's restricted letters in a chart. Raises Refused `rpc.*`, `vault.*` or `database.*`.

    With `read_file`, only the letters with that file change. The patient's notice was settled when it was queued.
    """
    await wait_until_visible(session.rpc)
    await require_recent_block(session)
    lines = {line.record: line for line in await records_of(session.rpc, patient)}
    plan = LetterPlan(patient)
    if read_file is None and await has_standing_consent(session, patient):
        notice = lines.get(notice_id(session, patient))
        plan.needs_notice = notice is None
        if notice is not None and await session.tip_ms() < notice.anchored_ms + NOTICE_PERIOD_MS:
            plan.waits_until_ms = notice.anchored_ms + NOTICE_PERIOD_MS
    versions = _current_versions(session, index, lines)
    if not any(version.kind in LETTER_TYPES and not version.is_original for version in versions):
        return plan
    general_id, _, _ = await general_compartment(session, patient)
    stored = [
        (version, record)
        async for version, record in read_versions(session, versions)
        if record and record.resource
    ]
    if read_file is not None:
        stored = await asyncio.to_thread(_with_file, stored, read_file.digest)
    old_bundle = _bundle([record for _, record in stored])
    if read_file is not None:
        stored = await asyncio.to_thread(_with_text, stored, read_file.scans)
    new_bundle, author = _bundle([record for _, record in stored]), await classifier.author_of(old_bundle)
    unscreened, screened = [
        await asyncio.to_thread(
            classifier.classify_stored, bundle, patient, author, index.birth_date, screens_letters
        )
        for bundle, screens_letters in ((old_bundle, False), (new_bundle, True))
    ]
    for (version, record), before, after in zip(stored, unscreened, screened, strict=True):
        line = lines[version.record]
        if line.compartment == general_id or not (is_letter(record.resource) or version.kind == "Binary"):
            continue
        if _may_reclassify(record, line, before, after, class_map):
            _add_version(plan, version, record, after)
        else:
            plan.kept += 1
            plan.unread.append(after)
    return plan


async def files_beside(
    session: Session, patient: bytes, index: RecordIndex, digest: bytes
) -> dict[bytes, Mapping[str, Any]]:
    """Return all files of the restricted letters that have a file, by their digests. Raises Refused `rpc.*`."""
    await wait_until_visible(session.rpc)
    lines = {line.record: line for line in await records_of(session.rpc, patient)}
    general_id, _, _ = await general_compartment(session, patient)
    versions = [
        version
        for version in _current_versions(session, index, lines)
        if version.kind in _CANDIDATE_TYPES and not version.is_original
        if lines[version.record].compartment != general_id
    ]
    stored = [(version, record) async for version, record in read_versions(session, versions) if record]

    def files() -> dict[bytes, Mapping[str, Any]]:
        letters = _with_file(stored, digest)
        screen = _screen_of(letters)
        return {
            file_digest(file): file for _, record in letters for file in screen.files_of(record.resource)[0]
        }

    return await asyncio.to_thread(files)


def _screen_of(stored: _Stored) -> LetterScreen:
    return LetterScreen(
        [SourcedResource(record.header.full_url or None, record.resource) for _, record in stored]
    )


def _with_file(stored: _Stored, digest: bytes) -> _Stored:
    """Keep the letters that have a file, their Binaries, and the records that say where letters come from."""
    screen = _screen_of(stored)
    kept_indexes = {index for index, (version, _) in enumerate(stored) if version.kind in _CONTEXT_TYPES}
    for index, (_, record) in enumerate(stored):
        if is_letter(record.resource) and digest in map(file_digest, screen.files_of(record.resource)[0]):
            kept_indexes.update((index, *screen.file_indexes(record.resource)))
    return [stored[index] for index in sorted(kept_indexes)]


def _with_text(stored: _Stored, scans: Mapping[bytes, FileText]) -> _Stored:
    """Give each letter the text of its own scans."""
    screen, completed = _screen_of(stored), []
    for version, record in stored:
        raw, files = record.raw, screen.files_of(record.resource)[0] if is_letter(record.resource) else []
        for scan in filter(None, map(scans.get, dict.fromkeys(map(file_digest, files)))):
            if not recognised_images(record.resource).issuperset(scan.images):
                raw = with_recognised_text(raw, scan)
        completed.append((version, record._replace(raw=raw)))
    return completed


def _current_versions(
    session: Session, index: RecordIndex, lines: dict[bytes, RecordLine]
) -> list[RecordFingerprint]:
    """Return the current letters with their visits, authors and originals. Erased and moved records are left out."""
    return [
        version
        for versions in index.resources
        if len(versions) < VERSIONS_MAX - 1
        and (version := last_record(versions)) is not None
        and version.kind in _CANDIDATE_TYPES | _CONTEXT_TYPES
        and not version.withdrawal
        and (line := lines.get(version.record)) is not None
        and line.visible
        and not line.erased
        and line.later is None
        and made_of(session.wallet, version.record)[0] not in lines
    ]


def _bundle(records: Sequence[OwnRecord]) -> Bundle:
    entries = tuple(
        Entry(
            position,
            header.full_url or None,
            header.resource_type,
            header.resource_id or None,
            (0, len(raw)),
            raw,
        )
        for position, (header, _, raw) in enumerate(records)
    )
    return Bundle(entries, -1, PatientKey(""), sum(len(entry.raw) for entry in entries))


def _may_reclassify(
    record: OwnRecord, line: RecordLine, before: Classified, after: Classified, class_map: ClassMap | None
) -> bool:
    is_free_text = any(reason.rule == "free-text" for reason in before.reasons)
    labels = {label for label in record.header.labels if not label.startswith(REPAIR_LABEL_PREFIX)}
    if not is_free_text or RESTRICTED in after.classes or labels - {"R", SCREENED_LABEL}:
        return False
    if class_map is None:  # Without the patient's keys, a sensitive letter stays under all categories.
        return after.classes == (GENERAL,) and before.classes == (RESTRICTED,)
    stored_categories = set(categories_of(line, class_map))
    return RESTRICTED in stored_categories and stored_categories <= {*before.classes, *after.classes}


def _add_version(
    plan: LetterPlan, version: RecordFingerprint, record: OwnRecord, classification: Classified
) -> None:
    record_id = new_id()
    labels = (classification.confidentiality, *([SCREENED_LABEL] if classification.is_screened else []))
    header = msgspec.structs.replace(record.header, labels=labels)
    plan.changes.payloads.append(Payload(record.raw, header, classification.classes, record_id))
    plan.changes.fingerprints.append(version._replace(record=record_id, earlier=version.record))
    plan.changes.corrected[record_id] = version.record
    plan.letters.append(LetterChange(version.record, version.kind, classification.names))
