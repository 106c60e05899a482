"""The changes that `deduplication` finds for a chart, and its warnings for the operator."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from consilium.client.operations.records.records import Payload
from consilium.ingest.matching.fingerprints import (
    RecordFingerprint,
)
from consilium.ingest.matching.record_index import Versions


class RecordCopy(NamedTuple):
    """A new version with the content of the record `origin`, and with another `status` if one is given."""

    new: RecordFingerprint
    origin: bytes
    status: str = ""


def replacement_key(record_id: bytes) -> bytes:
    """Return the key under which a comparison gets the content of the record that has replaced this one."""
    return b"replacement of " + record_id


class NumberedRecord(NamedTuple):
    """A converted record's identifier as a search token, the start of its clinical time, and its sender's key."""

    record: bytes
    kind: str
    identifier: str
    start_ms: int
    key: str


class UnresolvedChange(NamedTuple):
    """A change that matches no record or several. `key` identifies it, and `label` names it for a reviewer."""

    key: bytes
    label: str
    reason: str


class SkippedResult(NamedTuple):
    """The JSON of a result that stays out of the chart, although it may be news.

    Attributes:
        final_record: The final result, if this is a preliminary one that arrived after it.
        essence: The keyed hash of its content, if it has an erased record's identity.
    """

    raw: bytes
    final_record: bytes = b""
    essence: bytes = b""


@dataclass(slots=True)
class DeduplicationResult:
    """The changes to make in a chart, and counts of what was skipped.

    Attributes:
        payloads: The records to write.
        fingerprints: The fingerprint of each payload.
        withdrawn: The fingerprints of the final versions that must be written for withdrawn resources.
        copies: The new versions that must be made from earlier records.
        unresolved: The changes that a person must check.
        skipped_results: The results that clinicians must see if they are critical.
        observed: Fingerprints that need no record: later times of known versions, and replaced groups.
        to_erase: Records that were withdrawn before, and that their source now says were entered in error.
        corrected: Maps each new version to the record that it replaces.
        history: The earlier versions of each new version.
        same: Maps a skipped payload's id to the existing record.
        about_patient: The URLs of the resources that name their patient, with their `meta.lastUpdated` or 0.
        numbered_records: The records from HL7 v2 and C-CDA that have their sender's number and a time.
        restored: The number of known resources that are recorded again, because no node has their envelopes.
        moved: The number of resources that were withdrawn from another patient's chart.
        unwithdrawn: The number of resources that only an erasure can withdraw, and that stay in the chart.
        renaming: The number of Patients that were skipped, because a result or a document had another identity.
        completed: The new versions that keep content from their previous version, and therefore its categories.
        wanted: The records whose content the comparison needs. The caller must read them and compare again.
        current_ids: The wanted or copied records that are their resource's newest version in the index. The caller must
            also read what has replaced them on the ledger (`revisions.read_contents`).
    """

    payloads: list[Payload] = field(default_factory=list)
    fingerprints: list[RecordFingerprint] = field(default_factory=list)
    withdrawn: list[RecordFingerprint] = field(default_factory=list)
    copies: list[RecordCopy] = field(default_factory=list)
    unresolved: list[UnresolvedChange] = field(default_factory=list)
    skipped_results: list[SkippedResult] = field(default_factory=list)
    observed: list[RecordFingerprint] = field(default_factory=list)
    to_erase: list[bytes] = field(default_factory=list)
    corrected: dict[bytes, bytes] = field(default_factory=dict)
    history: dict[bytes, Versions] = field(default_factory=dict)
    same: dict[bytes, bytes] = field(default_factory=dict)
    about_patient: dict[str, int] = field(default_factory=dict)
    numbered_records: list[NumberedRecord] = field(default_factory=list)
    duplicates: int = 0
    older: int = 0
    erased: int = 0
    alike: int = 0
    restored: int = 0
    moved: int = 0
    unwithdrawn: int = 0
    renaming: int = 0
    completed: set[bytes] = field(default_factory=set)
    wanted: set[bytes] = field(default_factory=set)
    current_ids: set[bytes] = field(default_factory=set)

    def drop(self, record_ids: Collection[bytes]) -> int:
        """Remove the payloads and withdrawals with these ids, and return the number of those payloads."""
        initial_count = len(self.payloads)
        self.payloads = [payload for payload in self.payloads if payload.record not in record_ids]
        self.fingerprints = [
            fingerprint for fingerprint in self.fingerprints if fingerprint.record not in record_ids
        ]
        self.withdrawn = [
            fingerprint for fingerprint in self.withdrawn if fingerprint.record not in record_ids
        ]
        self.copies = [record_copy for record_copy in self.copies if record_copy.new.record not in record_ids]
        self.corrected = {
            new_record: old_record
            for new_record, old_record in self.corrected.items()
            if new_record not in record_ids
        }
        return initial_count - len(self.payloads)

    def rename(self, assigned_id: bytes, new_record_id: bytes) -> None:
        """Give a payload another ledger id."""
        self.payloads = [
            replace(payload, record=new_record_id) if payload.record == assigned_id else payload
            for payload in self.payloads
        ]
        self.fingerprints = [
            fingerprint._replace(record=new_record_id) if fingerprint.record == assigned_id else fingerprint
            for fingerprint in self.fingerprints
        ]
        self.history[new_record_id] = self.history.pop(assigned_id, [])
        self.same = {
            skipped_id: new_record_id if existing_id == assigned_id else existing_id
            for skipped_id, existing_id in self.same.items()
        }
        self.same[assigned_id] = new_record_id

    @property
    def notes(self) -> tuple[str, ...]:
        """Warnings for the operator."""
        notes = (
            (self.restored, "records that no node had any more, and that were restored as new versions: {}"),
            (self.older, "records skipped because a newer version was already imported: {}"),
            (
                self.renaming,
                "Patients not applied because results cannot change a chart's family name: {}. No result or "
                "document changes a name or birth date. If either has changed, import the Patient alone",
            ),
            (
                self.erased,
                "records skipped because they were erased after an earlier import: {}. Use --again to import "
                "them anyway",
            ),
            (
                self.alike,
                "records with the id of an earlier record but different content: {}. The ids may come from "
                "different systems, so both were kept. If one corrects the other, run `consilium records correct`",
            ),
            (
                self.moved,
                "records that their source has moved from another patient: {}. They were withdrawn from that "
                "chart, and `consilium erasure request` removes them from its history",
            ),
            (
                self.unwithdrawn,
                "records that their source has withdrawn, but whose type has no entered-in-error status: {}. "
                "They stay visible until `consilium erasure request` removes them",
            ),
        )
        unresolved = tuple(f"{change.label} needs review. {change.reason}" for change in self.unresolved)
        return tuple(text.format(count) for count, text in notes if count) + unresolved
