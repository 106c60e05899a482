"""Decide what a patient's incoming resources and deletions change in the chart, whatever their source.

An EHR exports the whole chart each time. A record with known content is skipped, and new content under a known name
becomes a new version, unless `ordering` finds that it is older or `conflicts` finds that it is a different fact. A
corrected report or a diagnosis list withdraws the members that it lacks.

A name identifies a record only if it is a sender's key, a URL or an id of at least `arrivals.LASTING_ID_CHARS`. Two
systems may both have an `Observation/7`, so both records are kept and the operator is warned.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec

from consilium.client.crypto.envelope import LABELS_MAX
from consilium.client.operations.records.records import Payload
from consilium.client.session import new_id
from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir.patient_details import is_deceased
from consilium.formats.results.ranking import RESULT_TYPES
from consilium.formats.us_core.vital_signs import DIASTOLIC, PANEL
from consilium.ingest.matching import moved_copies, order_status, resent_records, retimed_corrections
from consilium.ingest.matching.arrivals import (
    UNVERSIONED,
    Arrival,
    ConversionPair,
    Deletion,
    conversion_pairs,
    fingerprinted,
    has_identity,
    names_its_patient,
    precedes,
    rewritten,
    rival_results,
    with_payload,
)
from consilium.ingest.matching.blood_pressures import HALF_RETRACTED, BloodPressures, Match
from consilium.ingest.matching.chart_changes import DeduplicationResult, RecordCopy, UnresolvedChange
from consilium.ingest.matching.conflicts import (
    BOTH_STAY,
    COMPARED_MAX,
    UNCERTAIN_TARGET,
    Conflicts,
    sibling_id,
)
from consilium.ingest.matching.conversions import obsolete_conversions, overlap
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Stage,
    Withdrawal,
    parse,
)
from consilium.ingest.matching.order_numbers import outdated_duplicates
from consilium.ingest.matching.ordering import is_deleted_by, is_late_preliminary, supersedes
from consilium.ingest.matching.record_index import RecordIndex, Versions, last_record
from consilium.ingest.matching.registrations import changes_identity, is_report, with_identity_of
from consilium.ingest.matching.related_records import sought_keys
from consilium.ingest.matching.relinking import relinked, renamed
from consilium.ingest.matching.report_results import listed_results, with_results
from consilium.ingest.matching.reused_urns import UrnEntry, new_urns
from consilium.ingest.matching.series import only_measurement, settled_preliminaries
from consilium.ingest.validation import partial_updates, statements
from consilium.ingest.validation.bundle import Entry
from consilium.ingest.validation.partial_updates import DEATH
from consilium.ingest.validation.periods import data_period
from consilium.ingest.validation.sender_addresses import base_in
from consilium.ingest.validation.source_versions import BEFORE_ANY_ADT_MS, SUPERSEDED, SourceVersion
from consilium.ledger.errors import Refused

_OMITTED_ALLERGY: Final = (
    "The sender's latest allergy list omits this allergy. It stays in the chart. If it no longer applies, ask the "
    "sender to delete it or to mark it as inactive."
)
_UNKNOWN_PARENT: Final = (
    "The message replaces a document that the chart does not have from this sender. If the chart has that document "
    "under another number, both are current. Ask the sender to cancel the earlier one."
)
_MessageKey = tuple[bytes, tuple[int, int]]
"""The group and the sender's times, which the results of one report in one message share."""


class RecordDeduplicator:
    """Compares one batch with a patient's chart, and adds its changes to `index`. This is CPU-heavy and does no I/O.

    If `seed` is given, the ids that it assigns are the same whenever the batch is retried. `contents` has the records
    that an earlier comparison wanted, with None for those that cannot be read.
    """

    def __init__(
        self,
        fingerprinter: Fingerprinter,
        index: RecordIndex,
        seed: bytes = b"",
        contents: Mapping[bytes, bytes | None] | None = None,
    ) -> None:
        self._contents = contents or {}
        self._added_payloads: dict[bytes, Payload] = {}
        self._conflicts = Conflicts(fingerprinter, index, self._resource)
        self._pressures = BloodPressures(fingerprinter, index, self._content)
        self._halves: dict[_MessageKey, dict[bytes, str]] = {}
        """The systolic and diastolic pressures that each message has or retracts outside a panel, by their names."""
        self._rival_ids: set[bytes] = set()
        self._protected_resources: set[int] = set()
        """The resources that a correction may not have meant, so that this batch must not withdraw them."""
        self._fingerprinter = fingerprinter
        self._index = index
        self._seed = seed
        self._changes = DeduplicationResult()
        self._added_ids: set[bytes] = set()
        self._batch_resources: set[int] = set()
        """The resources that this batch contains. Each is identified by the `id()` of its list of versions."""
        self._renamed: dict[str, str] = {}
        """For each converted resource that was skipped as a duplicate, this maps its reference to the reference of the
        existing record in the chart.
        """
        self._lost_ids: set[bytes] = set()
        self._false_duplicates: set[bytes] = set()
        """The entries with a new URN, which must be recorded even if the chart has their content."""
        self._by_identifier: dict[bytes, dict[int, Versions]] = {}

    def sort(
        self,
        payloads: Sequence[Payload],
        entries: Sequence[Entry] = (),
        deletions: Sequence[Deletion] = (),
        *,
        include_duplicates: bool = False,
        recorded_ids: Collection[bytes] = (),
        lost_ids: Collection[bytes] = (),
    ) -> DeduplicationResult:
        """Select the payloads to record, or all of them if `include_duplicates` is set, and the resources to withdraw.

        `entries` belong to the first payloads, in order. The ledger already has the payloads with ids in
        `recorded_ids`. A duplicate of a record in `lost_ids` becomes that record's next version.

        Raises:
            Refused: `bundle.condition_failed`.
        """
        changes, arrivals = self._changes, fingerprinted(self._fingerprinter, payloads, entries, self._new_id)
        self._lost_ids = set(lost_ids)
        if include_duplicates:
            changes.payloads, changes.fingerprints = (
                [arrival.payload for arrival in arrivals],
                [arrival.new for arrival in arrivals],
            )
            return changes
        self._index.seek(sought_keys(self._fingerprinter, arrivals, deletions))
        if any(arrival.condition.unless or arrival.condition.instead for arrival in arrivals):
            for versions in self._index.resources:
                self._index_identifiers(versions)
        arrivals = self._with_unique_urns(arrivals)
        self._report_unknown_parents(arrivals)
        source_versions = [
            *(arrival.version for arrival in arrivals),
            *(deletion.version for deletion in deletions if deletion.version),
        ]
        replaced_groups, changed_orders = (
            self._replace_groups(source_versions),
            self._note_statuses(source_versions),
        )
        self._restore_serial_results(arrivals)
        self._rival_ids = rival_results(arrivals, replaced_groups)
        replacements_by_group = {
            self._fingerprinter.mark("group", name): (position, arrival.version)
            for position, arrival in enumerate(arrivals)
            for name in arrival.version.replaces
        }
        pairs, reports = conversion_pairs(self._index, arrivals), []
        moved_pairs = moved_copies.pairs(self._index, arrivals, self._resource)
        self._note_halves(arrivals, deletions)
        is_report_batch = (
            any(entry.is_in_report for entry in entries)
            if self._seed
            else is_report({arrival.new.kind for arrival in arrivals})
        )
        pairs = moved_pairs | pairs
        for position, arrival in enumerate(arrivals):
            if arrival.new.record in recorded_ids:
                changes.duplicates += 1
                self._batch_resources.add(id(self._index.find(arrival.new.record)))
            elif position in moved_pairs and moved_copies.is_moved_copy(arrival.new):
                self._skip(arrival, moved_pairs[position][1])
            elif arrival.new.group in replacements_by_group and precedes(
                position, arrival, replacements_by_group[arrival.new.group]
            ):
                self._skip(arrival, None, is_older=True)
            elif (registered := self._patient_changed_by(arrival, is_in_report=is_report_batch)) is not None:
                self._keep_identity(arrivals, position, registered, pairs)
            elif arrival.new.kind == "DiagnosticReport" and arrival.new.group:
                reports.append(position)
            elif self._pressures.codes.of(arrival.new) and not arrival.condition.is_update:
                self._record_pressure(arrivals, position, pairs)
            else:
                self._place(arrivals, position, pairs)
                self._record_or_skip(self._with_latest_status(arrivals[position]), pairs.get(position))
        self._change_statuses(changed_orders)
        for deletion in deletions:
            if deletion.version is not None and deletion.version.statement.half:
                self._retract_half(deletion.version, deletion.version.statement)
            self._delete(deletion)
        self._withdraw_omitted(replaced_groups, "Observation")
        for final_result, versions in settled_preliminaries(self._index.resources):
            self._withdraw(
                _empty_fingerprint(sent_ms=final_result.sent_ms, sequence=final_result.sequence), versions
            )
        self._replace_retimed("Observation")
        self._record_reports(reports, pairs, arrivals, deletions)
        self._withdraw_omitted(replaced_groups)
        self._review_omitted_allergies(source_versions)
        self._replace_retimed("DiagnosticReport")
        for newer_versions, older_versions in outdated_duplicates(self._index):
            self._replace_under_alias(newer_versions, older_versions)
        for versions in obsolete_conversions([arrival.new for arrival in arrivals], self._index.resources):
            if id(versions) not in self._batch_resources:
                self._withdraw(_empty_fingerprint(), versions)
        if self._renamed:
            new_names = {name: self._final_name(name) for name in self._renamed}
            payloads_with_fingerprints = zip(changes.payloads, changes.fingerprints, strict=True)
            changes.payloads = [
                relinked(payload, new_names)
                if fingerprint.essence or moved_copies.is_moved_copy(fingerprint)
                else payload
                for payload, fingerprint in payloads_with_fingerprints
            ]
        return changes

    # --- resources ----------------------------------------------------------------------------------------------------

    def _with_unique_urns(self, arrivals: list[Arrival]) -> list[Arrival]:
        entries = [
            UrnEntry(
                arrival.new, arrival.payload.raw, has_identity(arrival) or bool(arrival.condition.unless)
            )
            for arrival in arrivals
        ]
        if not (urns := new_urns(entries, self._index)):
            return arrivals
        known_references = {version.reference for versions in self._index.resources for version in versions}
        for position, arrival in enumerate(arrivals):
            payload = relinked(arrival.payload, urns)
            if urn := urns.get(arrival.new.reference):
                payload = renamed(payload, "", urn)
                if urn not in known_references:
                    self._false_duplicates.add(arrival.new.record)
            if payload is not arrival.payload:
                arrivals[position] = with_payload(self._fingerprinter, arrival, payload)
        return arrivals

    def _record_or_skip(self, arrival: Arrival, pair: ConversionPair | None) -> None:
        """Record a resource, or skip it as a duplicate or an older version."""
        fingerprint, condition = arrival.new, arrival.condition
        if condition.unless and (matches := self._with_identifier(fingerprint.kind, condition.unless)):
            return self._skip(arrival, matches[-1][-1])
        if (
            fingerprint.is_original
            and (stored_original := self._index.originals.get(fingerprint.source)) is not None
        ):
            return self._skip(arrival, stored_original)
        if pair is not None and self._index.find(fingerprint.key):
            # An earlier release imported each version in a file as a record of its own.
            self._withdraw(_empty_fingerprint(), pair[0])
            pair = None
        versions = self._versions_of(arrival) if pair is None else pair[0]
        expected_version = self._fingerprinter.mark("version", condition.version)
        if expected_version and (not versions or versions[-1].version != expected_version):
            raise _condition_error(
                f"the newest {fingerprint.kind} recorded here is not version {condition.version}"
            )
        if names_its_patient(arrival):
            self._changes.about_patient[fingerprint.reference] = fingerprint.updated_ms
        if condition.record:
            # The sender saw the current version, so this one follows it even if it repeats old content.
            updated_ms = max(
                [fingerprint.updated_ms, *(old_version.updated_ms for old_version in versions[-1:])]
            )
            return self._add(arrival._replace(new=fingerprint._replace(updated_ms=updated_ms)), versions)
        if self._is_replaced(fingerprint):
            if pair is not None:  # An earlier release kept this version beside the one that replaced it.
                self._withdraw(_empty_fingerprint(), versions)
            return self._skip(arrival, last_record(versions), is_older=True)
        if pair is not None and pair[1] is not versions[-1] and fingerprint.source == pair[1].source:
            return self._skip(arrival, last_record(versions), is_older=True)
        return self._compare(arrival, versions, is_paired=pair is not None)

    def _patient_changed_by(self, arrival: Arrival, *, is_in_report: bool) -> Versions | None:
        """Return the chart's Patient if a result or a document gives the patient another name or birth date.

        A file that reports a death counts as a document. The source that registered the patient may update its own
        Patient.
        """
        new, sent_ms = arrival.new, arrival.version.sent_ms
        if new.kind != "Patient":
            return None
        is_death_file = not self._seed and is_deceased(arrival.resource)
        is_document = not sent_ms and not new.key and bool(new.source or is_in_report or is_death_file)
        if not (is_document or sent_ms == BEFORE_ANY_ADT_MS):
            return None
        patients = [
            versions
            for versions in self._index.resources
            if versions and versions[-1].kind == "Patient" and not _is_retracted(versions[-1])
        ]
        if (
            is_document
            and not new.source
            and has_identity(arrival)
            and self._index.find(new.name) in patients[:1]
        ):
            return None
        for versions in reversed(patients):
            newest = versions[-1]
            if newest.content == new.content or (is_document and new.source and newest.source == new.source):
                continue
            if (
                new.key
                and newest.key == new.key
                and (newest.essence == new.essence or not supersedes(new, versions))
            ):
                continue
            if changes_identity(
                self._resource(newest) or {}, arrival.resource, may_omit_name=is_document and not new.source
            ):
                return versions
        return None

    def _keep_identity(
        self, arrivals: list[Arrival], position: int, registered: Versions, pairs: dict[int, ConversionPair]
    ) -> None:
        """Skip a Patient that must not become the chart's newest. If it reports a death, record only that change."""
        arrival = arrivals[position]
        if not is_deceased(arrival.resource):
            self._skip(arrival, last_record(registered), is_older=True)
            if not arrival.version.sent_ms:
                self._changes.older -= 1  # It has a warning of its own.
                self._changes.renaming += 1
            return
        if (stored_raw := self._content(registered[-1])) is not None:
            self._changes.renaming += not arrival.version.sent_ms
            raw = with_identity_of(stored_raw, arrival.payload.raw)
            arrivals[position] = self._combined(arrival, raw, registered[-1])
        self._place(arrivals, position, pairs)
        self._record_or_skip(arrivals[position], pairs.get(position))

    def _is_replaced(self, fingerprint: RecordFingerprint) -> bool:
        """Return whether a later message has replaced the whole report or list of an incoming resource."""
        if not fingerprint.sent_ms or fingerprint.record in self._rival_ids:
            return False
        return fingerprint.sent_at < self._index.replaced.get(fingerprint.group, (0, 0))

    def _compare(self, arrival: Arrival, versions: Versions, *, is_paired: bool) -> None:
        fingerprint, changes = arrival.new, self._changes
        is_lasting = is_paired or has_identity(arrival)
        if not versions or not is_lasting:
            # A search identifies a resource by URL, and a bulk export by id.
            same_content = self._index.contents.get(fingerprint.content)
            is_known = (
                same_content is not None
                and same_content.record not in self._added_ids
                and not fingerprint.key
            )
            if (
                is_known
                and (versions or "id" in arrival.resource)
                and fingerprint.record not in self._false_duplicates
            ):
                return self._skip(arrival, same_content)
            changes.alike += any(old_version.record not in self._added_ids for old_version in versions)
            return self._add(arrival, [])
        if fingerprint.alias and not versions[-1].alias:
            self._note_alias(fingerprint, versions)
        newest_version = versions[-1]
        is_newer = (is_paired and fingerprint.source == newest_version.source) or supersedes(
            fingerprint, versions
        )
        if (
            fingerprint.essence
            and fingerprint.essence != newest_version.essence
            and not _is_retracted(newest_version)
        ):
            if is_newer:
                arrival = self._completed(arrival, newest_version)
            elif (late_death := self._with_late_death(arrival, versions)) is not None:
                arrival, is_newer = late_death, True
            fingerprint = arrival.new
        is_same = fingerprint.content == newest_version.content or (
            bool(fingerprint.essence)
            and fingerprint.essence == newest_version.essence
            and fingerprint.name != newest_version.name
        )
        self._batch_resources.add(id(versions))
        if is_same and not newest_version.withdrawal:
            if fingerprint.key or fingerprint.updated_ms > newest_version.updated_ms:
                self._observe(
                    _restated(newest_version, fingerprint)
                    if is_newer or not fingerprint.key
                    else newest_version,
                    versions,
                )
            return self._skip(arrival, newest_version)
        if not is_newer:
            if fingerprint.kind in RESULT_TYPES and is_late_preliminary(fingerprint, versions):
                changes.late_preliminaries.append((bytes(arrival.payload.raw), newest_version.record))
            return self._skip(arrival, last_record(versions), is_older=True)
        return self._add(arrival, versions)

    def _note_alias(self, fingerprint: RecordFingerprint, versions: Versions) -> None:
        """Store the key that a resource has under its other order number (placer or filler), even if the incoming
        version that states this key is skipped.
        """
        newest_version = versions[-1]._replace(alias=fingerprint.alias, alias_group=fingerprint.alias_group)
        if newest_version.record not in self._added_ids:
            self._observe(newest_version, versions)
        elif versions[-1] in self._changes.fingerprints:
            self._changes.fingerprints[self._changes.fingerprints.index(versions[-1])] = newest_version
            versions[-1] = newest_version

    def _record_reports(
        self,
        reports: Sequence[int],
        pairs: dict[int, ConversionPair],
        arrivals: list[Arrival],
        deletions: Sequence[Deletion],
    ) -> None:
        """Record the senders' reports, each with all of its current results. Withdraw a report that has no results
        left.
        """
        if not reports:
            return
        versions_by_reference = {
            arrival.new.reference: self._index.find(arrival.new.key, arrival.new.name) for arrival in arrivals
        }
        for deletion in deletions:
            versions = self._deleted_versions(deletion)
            targets = self._retracted_resources(deletion, versions) if versions else []
            versions_by_reference[deletion.reference] = next(iter(targets), versions)
        retracted_references = {
            name
            for name, versions in versions_by_reference.items()
            if versions and _is_retracted(versions[-1])
        }
        keys_in_message = {(arrival.new.source, arrival.new.key) for arrival in arrivals}
        results_by_group: dict[bytes, dict[bytes, str]] = {}
        for *_, newest_version in filter(None, self._index.resources):
            if newest_version.kind == "Observation" and not _is_retracted(newest_version):
                results_by_group.setdefault(newest_version.group, {})[newest_version.key] = (
                    newest_version.reference
                )
        for position in reports:
            self._place(arrivals, position, pairs)
            arrival, pair = arrivals[position], pairs.get(position)
            members, listed_references = (
                results_by_group.get(arrival.new.group, {}),
                listed_results(arrival.resource),
            )
            results = [
                name for key, name in members.items() if (arrival.new.source, key) not in keys_in_message
            ]
            results += [name for name in listed_references if name not in retracted_references]
            if results == listed_references:
                self._record_or_skip(arrival, pair)
            elif (raw := with_results(arrival.payload.raw, results)) is None:
                self._delete(
                    Deletion(arrival.new.kind, arrival.new.reference, b"", arrival.version, is_error=True)
                )
                self._skip(arrival, None)
            else:
                self._record_or_skip(rewritten(self._fingerprinter, arrival, raw), pair)

    def _versions_of(self, arrival: Arrival) -> Versions:
        """Return the known versions of an incoming resource."""
        fingerprint, condition = arrival.new, arrival.condition
        if condition.instead:
            matches = self._with_identifier(fingerprint.kind, condition.instead)
            if len(matches) > 1:
                raise _condition_error(f"{condition.instead} names {len(matches)} records")
            if matches:
                return matches[0]
            # A resource may lack the identifier that its condition names. A repeat of it is still a duplicate.
            same_name_versions = self._index.find(fingerprint.name)
            is_repeat = (
                bool(same_name_versions)
                and same_name_versions[-1].content == fingerprint.content
                and same_name_versions[-1].record not in self._added_ids
            )
            return same_name_versions if is_repeat else []
        if versions := self._index.find(condition.record, fingerprint.key, fingerprint.name):
            return versions
        if fingerprint.stage >= Stage.CORRECTED and (
            versions := only_measurement(self._index.resources, fingerprint.key, fingerprint.series)
        ):
            return versions
        versions = self._index.find(self._fingerprinter.mark("name", arrival.version.former))
        # An earlier release gave serial results one name, so only the result of the same time continues its record.
        is_free = bool(versions) and not versions[-1].key
        is_timed = fingerprint.kind in ("Observation", "DiagnosticReport")
        return versions if is_free and (not is_timed or overlap(fingerprint, versions[-1])) else []

    def _add(self, arrival: Arrival, versions: Versions) -> None:
        changes, fingerprint = self._changes, arrival.new
        changes.numbered_records += resent_records.numbered_records(arrival)
        if (previous_version := retimed_corrections.last_stated(versions)) is not None:
            fingerprint = fingerprint._replace(lacks_original=previous_version.lacks_original)
        if versions and not fingerprint.alias:
            fingerprint = fingerprint._replace(alias=versions[-1].alias, alias_group=versions[-1].alias_group)
        while versions and versions[-1].record in self._added_ids:
            # The batch has two versions of this resource, and only the newer one is recorded.
            older_version = versions.pop()
            changes.older += changes.drop({older_version.record})
            changes.same[older_version.record] = fingerprint.record
            if older_version.essence and older_version.reference not in ("", fingerprint.reference):
                self._renamed[older_version.reference] = fingerprint.reference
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
        self._added_ids.add(fingerprint.record)
        self._added_payloads[fingerprint.record] = arrival.payload
        self._index.add(fingerprint, versions)
        indexed_versions = self._index.find(fingerprint.record)
        self._batch_resources.add(id(indexed_versions))
        self._index_identifiers(indexed_versions)

    def _skip(self, arrival: Arrival, existing: RecordFingerprint | None, *, is_older: bool = False) -> None:
        if (
            existing is not None
            and existing.record in self._lost_ids
            and existing.content == arrival.new.content
        ):
            self._restore(arrival, existing)
            return
        self._changes.older += is_older
        self._changes.duplicates += not is_older
        if existing is not None:
            self._changes.same[arrival.new.record] = existing.record
            self._batch_resources.add(id(self._index.find(existing.record)))
            is_renamable = arrival.new.essence or moved_copies.is_moved_copy(arrival.new)
            if is_renamable and existing.reference not in ("", arrival.new.reference):
                self._renamed[arrival.new.reference] = existing.reference

    def _restore(self, arrival: Arrival, lost_fingerprint: RecordFingerprint) -> None:
        """Restore a lost record by recording an incoming resource with the same content as its next version."""
        changes, versions = self._changes, self._index.find(lost_fingerprint.record)
        lost_version = next(
            old_version for old_version in versions if old_version.record == lost_fingerprint.record
        )
        fingerprint = lost_version._replace(record=arrival.new.record, earlier=lost_fingerprint.record)
        self._lost_ids.remove(lost_fingerprint.record)
        changes.restored += 1
        changes.corrected[fingerprint.record] = lost_fingerprint.record
        changes.history[fingerprint.record] = [old_version for old_version in versions if old_version.record]
        changes.payloads.append(arrival.payload)
        changes.fingerprints.append(fingerprint)
        self._added_ids.add(fingerprint.record)
        self._index.add(fingerprint, versions)

    def _final_name(self, reference: str) -> str:
        """Return the reference of the record in the chart that stands for a skipped resource."""
        visited_names = set()
        while reference in self._renamed and reference not in visited_names:
            visited_names.add(reference)
            reference = self._renamed[reference]
        return reference

    def _copy(self, old_version: RecordFingerprint, versions: Versions, status: str = "") -> None:
        """Add a new version of a resource with the content of `old_version`, which is on the ledger."""
        last_recorded = last_record(versions) or old_version
        fingerprint = old_version._replace(
            record=self._new_id(f"copy of {last_recorded.record.hex()}"), earlier=last_recorded.record
        )
        self._changes.copies.append(RecordCopy(fingerprint, old_version.record, status))
        self._changes.corrected[fingerprint.record] = last_recorded.record
        self._changes.history[fingerprint.record] = [version for version in versions if version.record]
        self._added_ids.add(fingerprint.record)
        self._index.add(fingerprint, versions)

    # --- different facts under one key --------------------------------------------------------------------------------

    def _place(self, arrivals: list[Arrival], position: int, pairs: dict[int, ConversionPair]) -> None:
        """Give an incoming resource the name of a sibling if it must not replace the record that has its key."""
        arrival = arrivals[position]
        new = arrival.new
        if (
            not new.essence
            or new.kind not in statements.TYPES
            or new.is_original
            or arrival.condition.is_update
        ):
            return
        versions = pairs[position][0] if position in pairs else self._versions_of(arrival)
        paired = pairs[position][1] if position in pairs else None
        # A conversion of the same original, or a record that a faulty converter garbled, is not a different fact.
        if not versions or (paired is not None and (paired.source == new.source or paired.successor)):
            return
        if self._is_replaced(new):
            return
        family = self._conflicts.family(versions, new.key, new.reference)
        placement = self._conflicts.place(
            new, statements.statement_of(arrival.resource), arrival.version, family
        )
        for sibling in placement.also_replaces:
            self._withdraw(_empty_fingerprint(sent_ms=new.sent_ms, sequence=new.sequence), sibling)
        if placement.versions is versions:
            return
        pairs.pop(position, None)
        self._protected_resources.update(map(id, family))
        number = next(
            (at for at, member in enumerate(family, 1) if member is placement.versions), len(family) + 1
        )
        key, resource_id = self._conflicts.sibling_key(new.key, number), sibling_id(new.reference, number)
        if placement.versions and number > len(family):  # It is another entry of the same list.
            key, resource_id = placement.versions[-1].key, sibling_id(placement.versions[-1].key.hex(), 1)
        arrivals[position] = arrival._replace(
            new=new._replace(
                key=key, name=key if new.name == new.key else new.name, alias=b"", lacks_original=False
            ),
            version=arrival.version._replace(former=""),
        )
        if "id" in arrival.resource:
            self._rename(arrivals, position, resource_id)
        if placement.problem:
            self._report(arrivals[position].new.name, new, placement.problem)

    def _rename(self, arrivals: list[Arrival], position: int, resource_id: str) -> None:
        """Give an incoming resource another id, and change the batch's references to it."""
        arrival = arrivals[position]
        header = arrival.payload.header
        full_url = header.full_url.removesuffix(header.resource_id) + resource_id if header.full_url else ""
        arrivals[position] = with_payload(
            self._fingerprinter, arrival, renamed(arrival.payload, resource_id, full_url)
        )
        new_names = {arrival.new.reference: arrivals[position].new.reference}
        for other_position, other in enumerate(arrivals):
            if (payload := relinked(other.payload, new_names)) is not other.payload:
                arrivals[other_position] = with_payload(self._fingerprinter, other, payload)
        self._changes.payloads = [relinked(payload, new_names) for payload in self._changes.payloads]

    def _replace_under_alias(self, newer_versions: Versions, older_versions: Versions) -> None:
        """Withdraw the version under an order's other number, unless it is a final result with another value."""
        newer, older = newer_versions[-1], older_versions[-1]
        is_corrected = newer.stage >= Stage.CORRECTED or newer.group in self._index.replaced
        if older.kind in statements.RESULTS and older.stage is not Stage.PRELIMINARY and not is_corrected:
            if self._batch_resources.isdisjoint((id(newer_versions), id(older_versions))):
                return
            old, new = (statements.statement_of(self._resource(version) or {}) for version in (older, newer))
            if old.name and old != new:
                self._report(newer.name, newer, BOTH_STAY)
                return
        sent_ms, sequence = max(newer.sent_at, older.sent_at)
        self._withdraw(_empty_fingerprint(sent_ms=sent_ms, sequence=sequence), older_versions)

    def _report(self, key: bytes, version: RecordFingerprint, reason: str) -> None:
        label = f"{version.kind} {version.record.hex()}".strip()
        self._changes.unresolved.append(UnresolvedChange(key + reason.encode(), label, reason))

    def _report_unknown_parents(self, arrivals: Sequence[Arrival]) -> None:
        for arrival in arrivals:
            if not (parent := self._fingerprinter.mark("group", arrival.version.parent)):
                continue
            stored = (versions[-1] for versions in self._index.resources if versions)
            incoming = (other.new for other in arrivals if other.new.source != arrival.new.source)
            if all(version.group != parent for version in (*stored, *incoming)):
                self._report(parent, arrival.new, _UNKNOWN_PARENT)

    def _review_omitted_allergies(self, source_versions: Sequence[SourceVersion]) -> None:
        """Report the allergies that a later list omits. Withdraw only entries such as "No known allergies"."""
        list_times: dict[bytes, tuple[int, int]] = {}
        for version in source_versions:
            for group in (self._fingerprinter.mark("group", name) for name in version.lists):
                list_times[group] = max(list_times.get(group, (0, 0)), (version.sent_ms, version.message_ms))
        for versions in filter(None, self._index.resources if list_times else ()):
            newest = versions[-1]
            if (list_time := list_times.get(newest.group)) is None or _is_retracted(newest):
                continue
            if newest.sent_at > list_time or (
                newest.sent_at == list_time and id(versions) in self._batch_resources
            ):
                continue
            resource = self._resource(newest) or {}
            if statements.names_no_allergen(resource):
                self._withdraw(_empty_fingerprint(sent_ms=list_time[0], sequence=list_time[1]), versions)
            elif resource and not statements.is_inactive(resource):
                self._report(newest.key, newest, _OMITTED_ALLERGY)

    # --- blood pressures ----------------------------------------------------------------------------------------------

    def _message_key(self, version: SourceVersion) -> _MessageKey:
        return self._fingerprinter.mark("group", version.group), (version.sent_ms, version.message_ms)

    def _note_halves(self, arrivals: Sequence[Arrival], deletions: Sequence[Deletion]) -> None:
        for arrival in arrivals:
            if (code := self._pressures.codes.of(arrival.new)) not in ("", PANEL):
                self._halves.setdefault(self._message_key(arrival.version), {})[arrival.new.name] = code
        for version in (deletion.version for deletion in deletions if deletion.version):
            if code := version.statement.half:
                key_hash = self._fingerprinter.mark("key", version.key)
                self._halves.setdefault(self._message_key(version), {})[key_hash] = code

    def _record_pressure(
        self, arrivals: list[Arrival], position: int, pairs: dict[int, ConversionPair]
    ) -> None:
        """Record a panel in place of its stored halves, or a half as a part of its stored panel."""
        arrival = arrivals[position]
        new, version, raw = arrival.new, arrival.version, arrival.payload.raw
        halves, is_complete = (
            self._halves.get(self._message_key(version), {}),
            version.group in version.replaces,
        )
        match = Match()
        if new.stage is Stage.RETRACTED:
            self._retract_half(version, statements.statement_of(arrival.resource))
        elif self._pressures.codes.of(new) == PANEL:
            is_correction = is_complete or version.is_update or new.stage is Stage.CORRECTED
            match = self._pressures.match_panel(new, raw, halves, is_correction=is_correction)
        elif not is_complete and len(set(halves.values())) == 1:
            match = self._pressures.match_half(new, raw)
        if match.is_uncertain:
            self._report(new.name, new, UNCERTAIN_TARGET)
        if match.panel is not None:
            pairs.pop(position, None)
            arrivals[position] = self._as_panel(arrival, match.panel, match.raw)
            if match.raw is None:
                return self._skip(arrival, match.panel)
        elif match.raw is not None:
            latest = match.correction or new
            times = new._replace(sent_ms=latest.sent_ms, sequence=latest.sequence, stage=latest.stage)
            arrivals[position] = rewritten(self._fingerprinter, arrival._replace(new=times), match.raw)
        self._place(arrivals, position, pairs)
        self._record_or_skip(arrivals[position], pairs.get(position))
        versions = self._index.find(self._changes.same.get(new.record, new.record))
        self._pressures.note(versions)
        if versions and self._pressures.codes.of(versions[-1]) == PANEL:
            for half_versions in match.halves:
                if half_versions and half_versions is not versions:
                    self._withdraw(_empty_fingerprint(), half_versions)
        return None

    def _as_panel(self, half: Arrival, panel: RecordFingerprint, raw: bytes | None) -> Arrival:
        """Return an incoming half under the names of its panel, and with the panel's new content if there is any."""
        if half.new.reference != panel.reference:
            self._renamed[half.new.reference] = panel.reference
        names = {
            name: getattr(panel, name) for name in ("name", "key", "series", "alias", "concept", "period")
        }
        half = half._replace(new=half.new._replace(**names, lacks_original=False))
        if raw is None:
            return half
        full_url = panel.reference if ":" in panel.reference else half.payload.header.full_url
        header = msgspec.structs.replace(
            half.payload.header, resource_id=parse(raw).get("id", ""), full_url=full_url
        )
        half = half._replace(
            payload=replace(half.payload, header=header), new=half.new._replace(reference=panel.reference)
        )
        return self._combined(half, raw, panel)

    def _retract_half(self, version: SourceVersion, half: statements.Statement) -> None:
        """Withdraw the panel of which a message retracts only one half, and tell a reviewer."""
        group, (sent_ms, sequence) = message_key = self._message_key(version)
        if not half.half or len(set(self._halves.get(message_key, {}).values())) > 1:
            return
        panels = self._pressures.retracted_panels(group, half)
        if panels:
            self._report(panels[0].name, panels[0], HALF_RETRACTED if len(panels) == 1 else UNCERTAIN_TARGET)
        if len(panels) == 1 and half.half == DIASTOLIC:  # The systolic half has the panel's own key.
            withdrawal = _empty_fingerprint(sent_ms=sent_ms, sequence=sequence, stage=Stage.RETRACTED)
            self._withdraw(withdrawal, self._index.find(panels[0].record))

    # --- empty fields -------------------------------------------------------------------------------------------------

    def _completed(self, arrival: Arrival, previous: RecordFingerprint) -> Arrival:
        """Return a new version with the elements of the previous version that its message left empty."""
        new, version = arrival.new, arrival.version
        elements = [DEATH] if new.kind == "Patient" else []
        if new.key:
            is_whole = new.kind == "DiagnosticReport" and (
                version.is_update or version.group in version.replaces
            )
            elements = [] if is_whole else partial_updates.kept_elements(new.kind, version.cleared)
        # A preliminary text is not final, and an earlier conversion of the same original may be wrong.
        is_obsolete = previous.stage is Stage.PRELIMINARY or (
            not previous.key and previous.source == new.source
        )
        if not elements or is_obsolete or _is_retracted(new) or (old := self._content(previous)) is None:
            return arrival
        if statements.statement_of(arrival.resource).conflicts_with(statements.statement_of(parse(old))):
            return arrival
        raw = partial_updates.completed(arrival.payload.raw, old, elements)
        return arrival if raw is arrival.payload.raw else self._combined(arrival, raw, previous)

    def _with_late_death(self, arrival: Arrival, versions: Versions) -> Arrival | None:
        """Return the current Patient with the death that an older message reports, unless a version has settled it."""
        resource, newest = arrival.resource, versions[-1]
        has_died = is_deceased(resource)
        if not has_died or (current := self._content(newest)) is None:
            return None
        stored_resources = [
            self._resource(version) for version in versions[-COMPARED_MAX:] if version.content
        ]
        if any(partial_updates.has_element(stored or {}, DEATH) for stored in stored_resources):
            return None
        raw = partial_updates.completed(current, arrival.payload.raw, [DEATH])
        times = arrival.new._replace(
            sent_ms=newest.sent_ms, sequence=newest.sequence, updated_ms=newest.updated_ms
        )
        return self._combined(arrival._replace(new=times), raw, newest)

    def _combined(self, arrival: Arrival, raw: bytes, previous: RecordFingerprint) -> Arrival:
        """Return an incoming resource whose content, `raw`, comes partly from its previous version."""
        arrival = rewritten(self._fingerprinter, arrival, raw)
        payload, period = arrival.payload, data_period(arrival.resource)
        header, classes = payload.header, payload.classes
        if period is not None:
            header = msgspec.structs.replace(
                header, period_start_ms=period.start_ms, period_end_ms=period.end_ms
            )
        if (earlier := self._added_payloads.get(previous.record)) is not None and earlier.classes != (
            GENERAL,
        ):
            classes = tuple(sorted({*classes, *earlier.classes} - {GENERAL}))
            labels = tuple(dict.fromkeys((*earlier.header.labels, *header.labels[1:])))
            header = msgspec.structs.replace(
                header, labels=labels[:LABELS_MAX], is_cut=header.is_cut or len(labels) > LABELS_MAX
            )
        self._changes.completed.add(arrival.new.record)
        return arrival._replace(payload=replace(payload, header=header, classes=classes))

    def _content(self, version: RecordFingerprint) -> bytes | None:
        """Return a version's bytes, or None if they are unreadable or the caller has yet to read them."""
        if version.record in self._added_payloads:
            return self._added_payloads[version.record].raw
        if version.record and version.record not in self._contents and version.record not in self._added_ids:
            self._changes.wanted.add(version.record)
        return self._contents.get(version.record)

    def _resource(self, version: RecordFingerprint) -> Mapping[str, Any] | None:
        raw = self._content(version)
        return None if raw is None else parse(raw)

    # --- status changes -----------------------------------------------------------------------------------------------

    def _note_statuses(self, source_versions: Sequence[SourceVersion]) -> dict[bytes, str]:
        """Store each order's latest status change from the batch. Return the order numbers whose status has changed,
        keyed by the hash that identifies each order.
        """
        changed_orders = {}
        for version, change in [
            (source_version, change)
            for source_version in source_versions
            for change in source_version.statuses
        ]:
            group = self._fingerprinter.mark("group", change.group)
            note = order_status.status_note(group, change.status, version)
            earlier_notes = self._index.find(note.name)
            if not earlier_notes or (note != earlier_notes[-1] and note.sent_at >= earlier_notes[-1].sent_at):
                self._observe(note, earlier_notes)
                changed_orders[group] = change.number
        return changed_orders

    def _with_latest_status(self, arrival: Arrival) -> Arrival:
        if not (status := order_status.later_status(self._index, arrival.new)):
            return arrival
        return rewritten(
            self._fingerprinter,
            arrival,
            order_status.with_status(arrival.payload.raw, arrival.new.kind, status),
        )

    def _change_statuses(self, changed_orders: Mapping[bytes, str]) -> None:
        """Write a new version of each recorded order whose status has changed, and report each status change whose
        order is unknown.
        """
        unknown_orders = dict(changed_orders)
        for versions in filter(None, self._index.resources if changed_orders else ()):
            order = versions[-1]
            if order.kind in order_status.TYPES and (
                groups := changed_orders.keys() & {order.group, order.alias_group}
            ):
                for group in groups:
                    unknown_orders.pop(group, None)
                status = order_status.later_status(self._index, order)
                if status and order.record not in self._added_ids:
                    self._copy(order, versions, status)
        for group, order_number in unknown_orders.items():
            status = self._index.find(order_status.status_key(group))[-1].status
            if status == SUPERSEDED:
                continue  # `_report_unknown_parents` reports a missing document.
            reason = (
                f"The sender changed its status to {status}, but the chart has no such order from this sender. "
                "The change applies if the order arrives."
            )
            self._changes.unresolved.append(
                UnresolvedChange(group + status.encode(), f"Order {order_number}", reason)
            )

    # --- corrections that change a time -------------------------------------------------------------------------------

    def _replace_retimed(self, resource_type: str) -> None:
        for correction, replaced_resources in retimed_corrections.replacements(
            self._index, resource_type, self._added_ids
        ):
            if replaced_resources is None:
                reason = (
                    "The correction has a new time, and the earlier result that it replaces is uncertain. All results "
                    "stay in the chart. Ask the sender to retract the wrong one."
                )
                label = f"{resource_type} {correction.record.hex()}"
                self._changes.unresolved.append(UnresolvedChange(correction.key, label, reason))
            withdrawal = _empty_fingerprint(
                sent_ms=correction.sent_ms, sequence=correction.sequence, replaced_by=correction.key
            )
            for versions in replaced_resources or ():
                old_version = versions[-1]
                self._withdraw(withdrawal, versions)
                if not versions:  # It was never recorded, but the correction must not replace another one.
                    note = old_version._replace(
                        record=b"", withdrawal=Withdrawal.WITHDRAWN, replaced_by=correction.key
                    )
                    self._observe(note, versions)

    def _restore_serial_results(self, arrivals: Sequence[Arrival]) -> None:
        """Restore a result that was withdrawn because a correction was matched to it by mistake. The mistake becomes
        evident when the result that the correction really refers to arrives late.
        """
        matched_keys = set()
        for key, sent_at in retimed_corrections.original_times([arrival.new for arrival in arrivals]).items():
            versions = self._index.find(key)
            last_stated_version = retimed_corrections.last_stated(versions)
            if (
                last_stated_version is not None
                and last_stated_version.lacks_original
                and sent_at <= last_stated_version.sent_at
            ):
                self._observe(last_stated_version._replace(lacks_original=False), versions)
                matched_keys.add(key)
        for versions in filter(None, self._index.resources if matched_keys else ()):
            old_version = retimed_corrections.last_stated(versions)
            if versions[-1].replaced_by in matched_keys and old_version is not None and old_version.record:
                self._copy(old_version, versions)

    # --- withdrawals --------------------------------------------------------------------------------------------------

    def _replace_groups(self, source_versions: Sequence[SourceVersion]) -> dict[bytes, tuple[int, int]]:
        """Record which reports or lists the batch replaces completely, and return the time and sequence number of each
        replacement.
        """
        replaced_groups: dict[bytes, tuple[int, int]] = {}
        for version in source_versions:
            for group in (self._fingerprinter.mark("group", name) for name in version.replaces):
                replaced_groups[group] = max(
                    replaced_groups.get(group, (0, 0)), (version.sent_ms, version.message_ms)
                )
        for group, (sent_ms, sequence) in replaced_groups.items():
            if (sent_ms, sequence) > self._index.replaced.get(group, (0, 0)):
                self._observe(_empty_fingerprint(group=group, sent_ms=sent_ms, sequence=sequence))
        return replaced_groups

    def _withdraw_omitted(
        self, replaced_groups: Mapping[bytes, tuple[int, int]], resource_type: str | None = None
    ) -> None:
        """Withdraw the resources that belonged to a replaced report or list but are missing from its new version. If
        `resource_type` is given, withdraw only resources of that type.
        """
        for versions in filter(None, self._index.resources if replaced_groups else ()):
            newest_version = versions[-1]
            if (
                newest_version.group in replaced_groups
                and id(versions) not in self._batch_resources
                and id(versions) not in self._protected_resources
                and resource_type in (None, newest_version.kind)
            ):
                sent_ms, sequence = replaced_groups[newest_version.group]
                self._withdraw(_empty_fingerprint(sent_ms=sent_ms, sequence=sequence), versions)
                self._batch_resources.add(id(versions))

    def _delete(self, deletion: Deletion) -> None:
        version = deletion.version or UNVERSIONED
        name_hash, key_hash = (
            self._fingerprinter.mark("name", deletion.reference),
            self._fingerprinter.mark("key", version.key),
        )
        if not name_hash and not key_hash:
            return  # The change only replaces groups.
        withdrawal = _empty_fingerprint(
            name=name_hash or key_hash,
            kind=deletion.kind,
            reference=deletion.reference,
            key=key_hash,
            alias=self._fingerprinter.mark("key", version.alias),
            group=self._fingerprinter.mark("group", version.group),
            sent_ms=version.sent_ms,
            sequence=version.message_ms,
            stage=Stage.RETRACTED if deletion.is_error else Stage.FINAL,
            withdrawal=Withdrawal.ERASED if deletion.is_error else Withdrawal.WITHDRAWN,
        )
        if versions := self._deleted_versions(deletion):
            targets = self._retracted_resources(deletion, versions)
            if not targets:
                self._report(name_hash + version.statement.name.encode(), versions[-1], UNCERTAIN_TARGET)
            for target in targets:
                self._withdraw(withdrawal, target)
            self._batch_resources.update(map(id, (versions, *targets)))
        elif deletion.record:
            self._withdraw(
                withdrawal, [withdrawal._replace(record=deletion.record, withdrawal=Withdrawal.NONE)]
            )
        elif withdrawal.sent_ms:
            self._observe(withdrawal._replace(updated_ms=withdrawal.sent_ms))

    def _retracted_resources(self, deletion: Deletion, versions: Versions) -> list[Versions]:
        """Return those of a resource and its siblings that a deletion means."""
        version = deletion.version or UNVERSIONED
        if not version.key or versions[-1].kind not in statements.TYPES:
            return [versions]
        family = self._conflicts.family(
            versions, self._fingerprinter.mark("key", version.key), deletion.reference
        )
        return self._conflicts.retraction_targets(version.statement, version, family)

    def _deleted_versions(self, deletion: Deletion) -> Versions:
        """Return the known versions of the resource that a deletion names."""
        version, keyed_hash = deletion.version or UNVERSIONED, self._fingerprinter.mark
        versions = self._index.find(
            keyed_hash("key", version.key), deletion.record, keyed_hash("name", deletion.reference)
        )
        series = keyed_hash("key", version.series)
        versions = versions or only_measurement(self._index.resources, keyed_hash("key", version.key), series)
        former_versions = self._index.find(keyed_hash("name", version.former))
        return versions or ([] if former_versions and former_versions[-1].key else former_versions)

    def _withdraw(self, deletion_fingerprint: RecordFingerprint, versions: Versions) -> None:
        """Withdraw a resource, unless it is newer than the deletion."""
        newest_version = versions[-1]
        if not is_deleted_by(deletion_fingerprint, newest_version):
            return
        is_error = deletion_fingerprint.stage is Stage.RETRACTED
        final_version = _empty_fingerprint(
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
        if newest_version.record in self._added_ids:
            self._changes.drop({versions.pop().record})
            if versions:
                self._withdraw(deletion_fingerprint, versions)
        elif newest_version.withdrawal:
            stage = max(final_version.stage, newest_version.stage)
            self._observe(
                final_version._replace(
                    record=newest_version.record, earlier=newest_version.earlier, stage=stage
                ),
                versions,
            )
            if newest_version.record and final_version.withdrawal is not newest_version.withdrawal:
                self._changes.to_erase.append(newest_version.record)
        else:
            final_version = final_version._replace(record=self._new_id(newest_version.record.hex()))
            self._changes.withdrawn.append(final_version)
            self._changes.corrected[final_version.record] = newest_version.record
            self._changes.history[final_version.record] = [version for version in versions if version.record]
            self._index.add(final_version, versions)

    # --- lookups ------------------------------------------------------------------------------------------------------

    def _observe(self, fingerprint: RecordFingerprint, versions: Versions | None = None) -> None:
        if not versions or fingerprint != versions[-1]:
            self._changes.observed.append(fingerprint)
            self._index.add(fingerprint, versions)

    def _index_identifiers(self, versions: Versions) -> None:
        for identifier_hash in versions[-1].identifiers:
            self._by_identifier.setdefault(identifier_hash, {})[id(versions)] = versions

    def _with_identifier(self, resource_type: str, token: str) -> list[Versions]:
        identifier_hash = self._fingerprinter.mark("identifier", f"{resource_type} {token}")
        return [
            versions
            for versions in self._by_identifier.get(identifier_hash, {}).values()
            if versions and not versions[-1].withdrawal
        ]

    def _new_id(self, purpose: str) -> bytes:
        return self._fingerprinter.mark("record", f"{self._seed.hex()} {purpose}") if self._seed else new_id()


def _empty_fingerprint(**fields: Any) -> RecordFingerprint:
    """Return a fingerprint without content."""
    return RecordFingerprint(b"", b"", b"", b"", 0, b"")._replace(**fields)


def _restated(known_version: RecordFingerprint, repeated_version: RecordFingerprint) -> RecordFingerprint:
    """Return a stored version's fingerprint with the timestamps of a message that resent the same content. A version
    that arrives late must then be newer than that message to replace the stored one.
    """
    return known_version._replace(
        updated_ms=known_version.updated_ms if repeated_version.key else repeated_version.updated_ms,
        key=repeated_version.key or known_version.key,
        group=repeated_version.group or known_version.group,
        series=repeated_version.series or known_version.series,
        source=repeated_version.source
        if repeated_version.key and repeated_version.source
        else known_version.source,
        sent_ms=repeated_version.sent_ms,
        sequence=repeated_version.sequence,
    )


def _is_retracted(fingerprint: RecordFingerprint) -> bool:
    return bool(fingerprint.withdrawal) or fingerprint.stage is Stage.RETRACTED


def _condition_error(reason: str) -> Refused:
    return Refused("bundle.condition_failed", reason)
