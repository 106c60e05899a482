"""Collect the new versions and withdrawals that one batch makes in a chart, and keep the index in step with them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.client.operations.records.records import Payload
from consilium.client.session import new_id
from consilium.ingest.matching import moved_copies, resent_records, retimed_corrections
from consilium.ingest.matching.arrivals import (
    Arrival,
)
from consilium.ingest.matching.chart_changes import (
    DeduplicationResult,
    RecordCopy,
    UnresolvedChange,
    replacement_key,
)
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Stage,
    Withdrawal,
    parse,
)
from consilium.ingest.matching.ordering import is_deleted_by
from consilium.ingest.matching.record_index import RecordIndex, Versions, last_record
from consilium.ingest.validation.sender_addresses import base_in


class ChartEditor:
    """Adds a batch's changes to `changes` and to the index. `RecordDeduplicator` explains the arguments."""

    def __init__(
        self,
        fingerprinter: Fingerprinter,
        index: RecordIndex,
        seed: bytes,
        contents: Mapping[bytes, bytes | None],
    ) -> None:
        self._fingerprinter, self._index, self._seed, self._contents = fingerprinter, index, seed, contents
        self.changes = DeduplicationResult()
        self.added_payloads: dict[bytes, Payload] = {}
        self.added_ids: set[bytes] = set()
        self.batch_resources: set[int] = set()
        """The resources that this batch contains. Each is identified by the `id()` of its list of versions."""
        self.renamed: dict[str, str] = {}
        """For each converted resource that was skipped as a duplicate, this maps its reference to the reference of the
        existing record in the chart.
        """
        self.lost_ids: set[bytes] = set()
        self._by_identifier: dict[bytes, dict[int, Versions]] = {}

    def add(self, arrival: Arrival, versions: Versions) -> None:
        """Record an incoming resource as the next version of `versions`."""
        changes, fingerprint = self.changes, arrival.new
        changes.numbered_records += resent_records.numbered_records(arrival)
        if (previous_version := retimed_corrections.last_stated(versions)) is not None:
            fingerprint = fingerprint._replace(lacks_original=previous_version.lacks_original)
        if versions and not fingerprint.alias:
            fingerprint = fingerprint._replace(alias=versions[-1].alias, alias_group=versions[-1].alias_group)
        while versions and versions[-1].record in self.added_ids:
            # The batch has two versions of this resource, and only the newer one is recorded.
            older_version = versions.pop()
            changes.older += changes.drop({older_version.record})
            changes.same[older_version.record] = fingerprint.record
            if older_version.essence and older_version.reference not in ("", fingerprint.reference):
                self.renamed[older_version.reference] = fingerprint.reference
        last_recorded = last_record(versions)
        outdated_id = arrival.condition.record if last_recorded is None else last_recorded.record
        if (earlier_id := b"" if last_recorded is None else last_recorded.record) != fingerprint.earlier:
            fingerprint = fingerprint._replace(earlier=earlier_id)
        if last_recorded is not None and arrival.condition.record:
            fingerprint = fingerprint._replace(
                key=last_recorded.key, group=last_recorded.group, sent_ms=last_recorded.sent_ms
            )
        # A pending erasure covers all later versions, so a resource that returns starts a new record.
        if outdated_id and (last_recorded is None or last_recorded.withdrawal is not Withdrawal.ERASED):
            changes.corrected[fingerprint.record] = outdated_id
            changes.history[fingerprint.record] = [
                old_version for old_version in versions if old_version.record
            ]
        changes.payloads.append(arrival.payload)
        changes.fingerprints.append(fingerprint)
        self.added_ids.add(fingerprint.record)
        self.added_payloads[fingerprint.record] = arrival.payload
        self._index.add(fingerprint, versions)
        indexed_versions = self._index.find(fingerprint.record)
        self.batch_resources.add(id(indexed_versions))
        self.index_identifiers(indexed_versions)

    def skip(self, arrival: Arrival, existing: RecordFingerprint | None, *, is_older: bool = False) -> None:
        """Count an incoming resource as a duplicate or an older version, unless it restores a lost record."""
        if (
            existing is not None
            and existing.record in self.lost_ids
            and existing.content == arrival.new.content
        ):
            self._restore(arrival, existing)
            return
        self.changes.older += is_older
        self.changes.duplicates += not is_older
        if existing is not None:
            self.changes.same[arrival.new.record] = existing.record
            self.batch_resources.add(id(self._index.find(existing.record)))
            is_renamable = arrival.new.essence or moved_copies.is_moved_copy(arrival.new)
            if is_renamable and existing.reference not in ("", arrival.new.reference):
                self.renamed[arrival.new.reference] = existing.reference

    def _restore(self, arrival: Arrival, lost_fingerprint: RecordFingerprint) -> None:
        """Restore a lost record by recording an incoming resource with the same content as its next version."""
        changes, versions = self.changes, self._index.find(lost_fingerprint.record)
        lost_version = next(
            old_version for old_version in versions if old_version.record == lost_fingerprint.record
        )
        fingerprint = lost_version._replace(record=arrival.new.record, earlier=lost_fingerprint.record)
        self.lost_ids.remove(lost_fingerprint.record)
        changes.restored += 1
        changes.corrected[fingerprint.record] = lost_fingerprint.record
        changes.history[fingerprint.record] = [old_version for old_version in versions if old_version.record]
        changes.payloads.append(arrival.payload)
        changes.fingerprints.append(fingerprint)
        self.added_ids.add(fingerprint.record)
        self._index.add(fingerprint, versions)

    def final_name(self, reference: str) -> str:
        """Return the reference of the record in the chart that stands for a skipped resource."""
        visited_names = set()
        while reference in self.renamed and reference not in visited_names:
            visited_names.add(reference)
            reference = self.renamed[reference]
        return reference

    def copy(self, old_version: RecordFingerprint, versions: Versions, status: str = "") -> None:
        """Add a new version of a resource with the content of `old_version`, which is on the ledger."""
        last_recorded = last_record(versions) or old_version
        fingerprint = old_version._replace(
            record=self.new_id(f"copy of {last_recorded.record.hex()}"), earlier=last_recorded.record
        )
        self._note_if_current(old_version.record)
        self.changes.copies.append(RecordCopy(fingerprint, old_version.record, status))
        self.changes.corrected[fingerprint.record] = last_recorded.record
        self.changes.history[fingerprint.record] = [version for version in versions if version.record]
        self.added_ids.add(fingerprint.record)
        self._index.add(fingerprint, versions)

    def report(self, key: bytes, version: RecordFingerprint, reason: str) -> None:
        """Report a change that a reviewer must resolve."""
        label = f"{version.kind} {version.record.hex()}".strip()
        self.changes.unresolved.append(UnresolvedChange(key + reason.encode(), label, reason))

    def content(self, version: RecordFingerprint) -> bytes | None:
        """Return a version's bytes, or None if they are unreadable or the caller has yet to read them."""
        if version.record in self.added_payloads:
            return self.added_payloads[version.record].raw
        if version.record and version.record not in self._contents and version.record not in self.added_ids:
            self.changes.wanted.add(version.record)
            self._note_if_current(version.record)
        return self._contents.get(version.record)

    def current_content(self, version: RecordFingerprint) -> bytes | None:
        """Return a resource's newest version like `content`, or else what `records correct` has put in its place."""
        return self._contents.get(replacement_key(version.record), self.content(version))

    def _note_if_current(self, record_id: bytes) -> None:
        if (newest := last_record(self._index.find(record_id))) and newest.record == record_id:
            self.changes.current_ids.add(record_id)

    def resource(self, version: RecordFingerprint) -> Mapping[str, Any] | None:
        """Return a version's parsed content, or None as `content` does."""
        raw = self.content(version)
        return None if raw is None else parse(raw)

    def withdraw(self, deletion_fingerprint: RecordFingerprint, versions: Versions) -> None:
        """Withdraw a resource, unless it is newer than the deletion."""
        newest_version = versions[-1]
        if not is_deleted_by(deletion_fingerprint, newest_version):
            return
        is_error = deletion_fingerprint.stage is Stage.RETRACTED
        final_version = empty_fingerprint(
            name=newest_version.name,
            updated_ms=newest_version.updated_ms
            if newest_version.key
            else max(newest_version.updated_ms, deletion_fingerprint.sent_ms),
            kind=newest_version.kind or deletion_fingerprint.kind,
            reference=deletion_fingerprint.reference
            if base_in(deletion_fingerprint.reference)
            else newest_version.reference or deletion_fingerprint.reference,
            earlier=newest_version.record,
            key=newest_version.key or deletion_fingerprint.key,
            group=newest_version.group or deletion_fingerprint.group,
            sent_ms=deletion_fingerprint.sent_ms or newest_version.sent_ms,
            sequence=deletion_fingerprint.sequence
            if deletion_fingerprint.sent_ms
            else newest_version.sequence,
            stage=Stage.RETRACTED if is_error else min(newest_version.stage, Stage.FINAL),
            withdrawal=max(deletion_fingerprint.withdrawal, newest_version.withdrawal, Withdrawal.WITHDRAWN),
            replaced_by=deletion_fingerprint.replaced_by,
            alias=newest_version.alias or deletion_fingerprint.alias,
        )
        if newest_version.record in self.added_ids:
            self.changes.drop({versions.pop().record})
            if versions:
                self.withdraw(deletion_fingerprint, versions)
        elif newest_version.withdrawal:
            stage = max(final_version.stage, newest_version.stage)
            self.observe(
                final_version._replace(
                    record=newest_version.record, earlier=newest_version.earlier, stage=stage
                ),
                versions,
            )
            if newest_version.record and final_version.withdrawal is not newest_version.withdrawal:
                self.changes.to_erase.append(newest_version.record)
        else:
            final_version = final_version._replace(record=self.new_id(newest_version.record.hex()))
            self.changes.withdrawn.append(final_version)
            self.changes.corrected[final_version.record] = newest_version.record
            self.changes.history[final_version.record] = [version for version in versions if version.record]
            self._index.add(final_version, versions)

    def observe(self, fingerprint: RecordFingerprint, versions: Versions | None = None) -> None:
        """Store a fingerprint that needs no new record, unless it is already the newest one."""
        if not versions or fingerprint != versions[-1]:
            self.changes.observed.append(fingerprint)
            self._index.add(fingerprint, versions)

    def index_identifiers(self, versions: Versions) -> None:
        """Let `with_identifier` find a resource."""
        for identifier_hash in versions[-1].identifiers:
            self._by_identifier.setdefault(identifier_hash, {})[id(versions)] = versions

    def with_identifier(self, resource_type: str, token: str) -> list[Versions]:
        """Return the current resources that have an identifier."""
        identifier_hash = self._fingerprinter.mark("identifier", f"{resource_type} {token}")
        return [
            versions
            for versions in self._by_identifier.get(identifier_hash, {}).values()
            if versions and not versions[-1].withdrawal
        ]

    def new_id(self, purpose: str) -> bytes:
        """Return a new record's id, which is the same in every retry if the batch has a seed."""
        return self._fingerprinter.mark("record", f"{self._seed.hex()} {purpose}") if self._seed else new_id()


def empty_fingerprint(**fields: Any) -> RecordFingerprint:
    """Return a fingerprint without content."""
    return RecordFingerprint(b"", b"", b"", b"", 0, b"")._replace(**fields)


def is_retracted(fingerprint: RecordFingerprint) -> bool:
    """Return whether a version is withdrawn or marked as an error."""
    return bool(fingerprint.withdrawal) or fingerprint.stage is Stage.RETRACTED
