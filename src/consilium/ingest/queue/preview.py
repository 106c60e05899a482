"""Work out what a patient's queued parts will change in her chart, without the ledger and without storing anything.

For example, a laboratory sends a preliminary and then a final result. The preview runs the import's own classifier and
comparison on them in order, and so finds two versions of one resource, with the ids that they will have on the ledger.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from consilium.client.certified_state import judge_all
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.network.history import in_parts
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL, SENSITIVE
from consilium.contracts.kernel.compartments import is_general
from consilium.contracts.records import records
from consilium.ingest.classification.classifier import Author
from consilium.ingest.driver import are_independent, are_plain
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching import care_events
from consilium.ingest.matching.chart_changes import DeduplicationResult, replacement_key
from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.moved_records import drop_returning
from consilium.ingest.matching.order_status import with_status
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.matching.related_records import RelatedRecords, have_senders_keys, keys_of
from consilium.ingest.payloads import FHIR_JSON, Prepared
from consilium.ingest.queue.contents import Item
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.queue.pending_parts import PendingPart
from consilium.ingest.queue.recorder import bundle_of, deletions_of, split_into_runs
from consilium.ingest.revisions import current_version, read_contents
from consilium.ingest.validation.bundle import Bundle
from consilium.ingest.validation.sender_addresses import DELETED, base_in
from consilium.ingest.withdrawn_versions import withdrawn
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

_REFERENCE: Final = re.compile(rb'"(?:reference|url)"\s*:\s*"(?:[^"]*/)?([^"/]{1,128})"')
_DEMOGRAPHIC_TYPES: Final = frozenset(
    {"Patient", "Organization", "Practitioner", "PractitionerRole", "RelatedPerson"}
)
"""A Patient, and the types to which it can refer. No resource of another type affects its categories."""


class QueuedVersion(NamedTuple):
    """A record that the import will write. `history` has the ids of its earlier versions, oldest first."""

    part: int
    accepted_ms: int
    payload: Payload
    history: tuple[bytes, ...]


class Target(NamedTuple):
    """An earlier resource to which a queued one may refer. `record` is the id of its first version."""

    kind: str
    reference: str
    record: bytes


class PreviewedRun(NamedTuple):
    """The result for changes that the import will record together, and that end with the part `last_part`.

    `care` has the versions that affect care relationships and followers. `writer` is empty if a system wrote them.
    """

    last_part: int
    writer: bytes
    versions: Sequence[QueuedVersion]
    targets: Sequence[Target]
    care: Sequence[care_events.Version]


class ChartPreview:
    """One patient's chart as it will be after the parts that `add` has received. Use it from one task at a time.

    The preview needs a `classifier` of its own. With `only_patients`, it skips the runs that have no Patient,
    and the clinical records in the other runs.
    """

    def __init__(
        self,
        session: Session,
        journal: IntakeJournal,
        queue: Inbox,
        classifier: ImportClassifier,
        patient: bytes,
        *,
        only_patients: bool = False,
    ) -> None:
        self._session = session
        self._journal = journal
        self._queue = queue
        self._classifier = classifier
        self._patient = patient
        self._only_patients = only_patients
        self._fingerprinter = Fingerprinter(session.wallet.root, patient)
        self._is_loaded = False
        self._birth_date = ""
        self._fingerprints: list[RecordFingerprint] = []
        self._positions_by_key: dict[bytes, list[int]] = {}
        self._index = RecordIndex()
        self._targets: dict[str, dict[bytes, Target]] = {}
        self._contents: dict[bytes, bytes | None] = {}
        self._classes: dict[bytes, tuple[int, ...]] = {}
        self._duplicate_ids: dict[bytes, bytes] = {}

    async def add(self, parts: Sequence[PendingPart]) -> list[PreviewedRun]:
        """Preview the next parts. After an error, the preview is unusable. Raises Refused `rpc.*` or `database.*`."""
        runs = []
        part_by_item = {id(item): part for part in parts for item in part.share.items}
        for _, items in split_into_runs([part.share for part in parts]):
            if self._only_patients and all(item.kind != "Patient" for item in items):
                continue
            if not self._is_loaded:
                await asyncio.to_thread(
                    self._load, {item.record for part in parts for item in part.share.items if item.raw}
                )
            previewed_items = (
                item for item in items if not self._only_patients or item.kind in _DEMOGRAPHIC_TYPES
            )
            runs += await self._add_run([(part_by_item[id(item)], item) for item in previewed_items])
        return runs

    def _load(self, queued_ids: set[bytes]) -> None:
        """Load the chart without the queued records, because a part leaves the queue only after it is recorded."""
        self._is_loaded = True
        self._extend(
            entry for entry in self._journal.recorded(self._patient) if entry.record not in queued_ids
        )

    def _extend(self, fingerprints: Iterable[RecordFingerprint]) -> None:
        for fingerprint in fingerprints:
            for key in keys_of(fingerprint):
                self._positions_by_key.setdefault(key, []).append(len(self._fingerprints))
            self._fingerprints.append(fingerprint)
            self._birth_date = fingerprint.birth_date or self._birth_date
            self._index.add(fingerprint)
            if fingerprint.record and fingerprint.reference and fingerprint.kind != "Patient":
                first_id = next(
                    entry.record for entry in self._index.find(fingerprint.record) if entry.record
                )
                targets = self._targets.setdefault(fingerprint.reference.rpartition("/")[2], {})
                targets[first_id] = Target(fingerprint.kind, fingerprint.reference, first_id)

    async def _add_run(self, run: Sequence[tuple[PendingPart, Item]]) -> list[PreviewedRun]:
        last_part = run[-1][0]
        digest = hashlib.sha256(repr((self._patient, last_part.number, run[0][1].record)).encode()).digest()
        items = await asyncio.to_thread(lambda: [item.meaning(self._ledger_id) for _, item in run])
        bundle = bundle_of(last_part.share, items, digest)
        prepared = await asyncio.to_thread(self._classify, bundle, await self._classifier.author_of(bundle))
        compare = partial(self._compare, bundle, prepared, items, digest)
        try:
            while wanted_ids := self._wanted(changes := await asyncio.to_thread(compare)):
                for record_id in wanted_ids:
                    own_records = await read_contents(
                        self._session,
                        self._patient,
                        record_id,
                        is_current=record_id in changes.current_ids,
                        skips_missing=True,
                    )
                    for key, own_record in own_records.items():
                        self._contents[key] = own_record.raw if own_record and own_record.resource else None
        except Refused as refusal:
            if refusal.code != "bundle.condition_failed":
                raise
            # The import will refuse only the part that has the condition.
            numbers = dict.fromkeys(part.number for part, _ in run)
            single_runs = [[pair for pair in run if pair[0].number == number] for number in numbers]
            return [
                result for single in single_runs if len(numbers) > 1 for result in await self._add_run(single)
            ]
        await self._complete(changes)
        part_by_record = {item.record: part for part, item in run}
        return [await asyncio.to_thread(self._finish, changes, part_by_record, last_part)]

    def _ledger_id(self, record_id: bytes) -> bytes:
        return self._duplicate_ids.get(record_id) or self._queue.ledger_id(record_id)

    def _classify(self, bundle: Bundle, author: Author) -> Prepared:
        prepared = self._classifier.classify(bundle, self._patient, author, self._birth_date)
        self._classifier.remember(bundle, self._patient, prepared)
        return prepared

    def _compare(
        self, bundle: Bundle, prepared: Prepared, items: Sequence[Item], seed: bytes
    ) -> DeduplicationResult:
        """Compare a run with the chart. Like the import, this needs the whole index only in rare cases."""

        def compare_with(index: RecordIndex) -> DeduplicationResult:
            deduplicator = RecordDeduplicator(self._fingerprinter, index, seed, self._contents)
            changes = deduplicator.sort(prepared.payloads, bundle.entries, deletions_of(items))
            drop_returning(changes, index)
            return changes

        if len(bundle.entries) == len(items) and are_plain(bundle.entries):
            changes = compare_with(RecordIndex())
            if are_independent(changes, prepared) and not any(map(self._may_have, changes.fingerprints)):
                return changes
        if (
            have_senders_keys(bundle.entries, deletions := deletions_of(items))
            and (related_changes := RelatedRecords(self._rows_with).compare(compare_with, deletions))
            is not None
        ):
            return related_changes
        return compare_with(RecordIndex(self._fingerprints))

    def _rows_with(
        self, keys: Collection[bytes], skipped_positions: Collection[int]
    ) -> dict[int, list[RecordFingerprint]]:
        positions = {position for key in keys for position in self._positions_by_key.get(key, ())}
        return {
            position: [self._fingerprints[position]] for position in positions.difference(skipped_positions)
        }

    def _may_have(self, fingerprint: RecordFingerprint) -> bool:
        is_named = (
            self._index.find(fingerprint.name) or fingerprint.reference.rpartition("/")[2] in self._targets
        )
        return bool(is_named) or fingerprint.content in self._index.contents

    def _wanted(self, changes: DeduplicationResult) -> set[bytes]:
        return {*changes.wanted, *(copy.origin for copy in changes.copies)}.difference(self._contents)

    async def _complete(self, changes: DeduplicationResult) -> None:
        """Add the copies and final versions, and let each version inherit the categories of the one before it."""
        for fingerprint, raw in self._further_versions(changes):
            full_url = fingerprint.reference if ":" in fingerprint.reference else ""
            header = HeaderFields(fingerprint.kind, "", FHIR_JSON, full_url)
            changes.payloads.append(Payload(raw, header, (GENERAL,), fingerprint.record))
            changes.fingerprints.append(
                fingerprint
                if fingerprint.withdrawal
                else self._fingerprinter.rewritten(fingerprint, header, raw)
            )
        recorded_ids = list(set(changes.corrected.values()).difference(self._classes))
        versions = await in_parts(recorded_ids, partial(current_version, self._session, self._patient))
        current_ids = {
            record_id: version.identifier if version else record_id
            for record_id, version in zip(recorded_ids, versions, strict=True)
        }
        rules = [partial(_protection_of, record_id) for record_id in current_ids.values()]
        protections = dict(zip(recorded_ids, await judge_all(self._session.rpc.states, rules), strict=True))
        changes.drop(
            {new_id for new_id, old_id in changes.corrected.items() if protections.get(old_id) == "erased"}
        )
        for position, (payload, fingerprint) in enumerate(
            zip(changes.payloads, changes.fingerprints, strict=True)
        ):
            earlier_id = changes.corrected.get(fingerprint.record, b"")
            inherited = self._classes.get(earlier_id, ())
            if protections.get(earlier_id) == "sensitive":
                inherited = await asyncio.to_thread(
                    self._recorded_classes, f"{fingerprint.kind}/{current_ids[earlier_id].hex()}"
                )
            classes = tuple(sorted({*payload.classes, *inherited} - {GENERAL})) or (GENERAL,)
            changes.payloads[position] = replace(payload, classes=classes, record=fingerprint.record)
            self._classes[fingerprint.record] = classes

    def _current_content(self, record_id: bytes) -> bytes | None:
        return self._contents.get(replacement_key(record_id), self._contents.get(record_id, b""))

    def _further_versions(self, changes: DeduplicationResult) -> Iterator[tuple[RecordFingerprint, bytes]]:
        for copy in changes.copies:
            if (origin := self._current_content(copy.origin)) is not None:
                raw = with_status(origin, copy.new.kind, copy.status) if copy.status else origin
                if raw != origin or not copy.status:
                    yield copy.new, raw
        for withdrawal in changes.withdrawn:
            is_deleted = base_in(withdrawal.reference) is not None
            deleted = {"resourceType": withdrawal.kind, "meta": {"tag": [DELETED]}}
            yield (
                withdrawal,
                withdrawn(withdrawal.kind, self._patient, [], is_deleted=is_deleted)
                or json.dumps(deleted).encode(),
            )

    def _recorded_classes(self, name: str) -> tuple[int, ...]:
        """Return a sensitive record's categories. The ledger does not name them, so unknown ones count as all."""
        known_classes = EarlierClasses(self._journal, self._session.wallet).by_reference(
            self._patient, [name]
        )
        return known_classes.get(name) or tuple(SENSITIVE)

    def _finish(
        self,
        changes: DeduplicationResult,
        part_by_record: Mapping[bytes, PendingPart],
        last_part: PendingPart,
    ) -> PreviewedRun:
        versions = []
        for payload, fingerprint in zip(changes.payloads, changes.fingerprints, strict=True):
            part = part_by_record.get(fingerprint.record, last_part)
            history = tuple(
                entry.record for entry in changes.history.get(fingerprint.record, ()) if entry.record
            )
            versions.append(QueuedVersion(part.number, part.accepted_ms, payload, history))
            self._contents[fingerprint.record] = payload.raw
        names = {
            name.decode(errors="replace")
            for payload in changes.payloads
            for name in _REFERENCE.findall(payload.raw)
        }
        targets = [target for name in sorted(names) for target in self._targets.get(name, {}).values()]
        self._duplicate_ids |= changes.same
        self._classifier.remember_served_ids(self._patient, changes)
        self._extend([*changes.observed, *changes.fingerprints])
        followed_versions = care_events.followed_versions(changes, self._journal.database.config)
        care = list(filter(self._may_be_noted, followed_versions))
        return PreviewedRun(last_part.number, last_part.share.recorder, versions, targets, care)

    def _may_be_noted(self, version: care_events.Version) -> bool:
        """Return False if a version may lack what it would keep from an unread one, unless it says if she has died."""
        is_whole = all(self._current_content(earlier.record) is not None for earlier in version.earlier)
        return is_whole or version.reports_death or version.denies_death


def _protection_of(record_id: bytes, state: StateReader) -> str:
    """Return whether a record is `erased`, `sensitive` or `general`. One that is not certified counts as sensitive."""
    if (record := records.RECORDS.get(state, record_id)) is None:
        return "sensitive"
    if records.is_erased(state, record):
        return "erased"
    return "general" if is_general(state, record.compartment) else "sensitive"
