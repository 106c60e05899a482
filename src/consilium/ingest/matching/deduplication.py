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

import msgspec

from consilium.client.crypto.envelope import LABELS_MAX
from consilium.client.operations.records.records import Payload
from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir.patient_details import is_deceased
from consilium.formats.results.ranking import RESULT_TYPES
from consilium.formats.us_core.vital_signs import DIASTOLIC, PANEL
from consilium.ingest.matching import moved_copies, order_status
from consilium.ingest.matching.arrivals import (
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
from consilium.ingest.matching.chart_changes import DeduplicationResult, SkippedResult
from consilium.ingest.matching.chart_editor import ChartEditor, empty_fingerprint, is_retracted
from consilium.ingest.matching.conflicts import (
    BOTH_STAY,
    COMPARED_MAX,
    UNCERTAIN_TARGET,
    Conflicts,
    sibling_id,
)
from consilium.ingest.matching.conversions import obsolete_conversions, overlap
from consilium.ingest.matching.corrected_details import REPETITION_SKIPPED, since_senders_version
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Stage,
    parse,
)
from consilium.ingest.matching.order_numbers import outdated_duplicates
from consilium.ingest.matching.ordering import is_late_preliminary, supersedes
from consilium.ingest.matching.record_index import RecordIndex, Versions, last_record
from consilium.ingest.matching.registrations import changes_identity, is_report, with_identity_of
from consilium.ingest.matching.related_records import sought_keys
from consilium.ingest.matching.relinking import relinked, renamed
from consilium.ingest.matching.report_results import listed_results, with_results
from consilium.ingest.matching.reused_urns import UrnEntry, new_urns
from consilium.ingest.matching.sender_instructions import SenderInstructions
from consilium.ingest.matching.series import only_measurement, settled_preliminaries
from consilium.ingest.validation import partial_updates, statements
from consilium.ingest.validation.bundle import Entry
from consilium.ingest.validation.partial_updates import DEATH
from consilium.ingest.validation.periods import data_period
from consilium.ingest.validation.source_versions import BEFORE_ANY_ADT_MS, SourceVersion
from consilium.ledger.errors import Refused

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
        self._editor = ChartEditor(fingerprinter, index, seed, contents or {})
        self._conflicts = Conflicts(fingerprinter, index, self._editor.resource)
        self._pressures = BloodPressures(fingerprinter, index, self._editor.content)
        self._halves: dict[_MessageKey, dict[bytes, str]] = {}
        """The systolic and diastolic pressures that each message has or retracts outside a panel, by their names."""
        self._rival_ids: set[bytes] = set()
        self._instructions = SenderInstructions(fingerprinter, index, self._editor, self._conflicts)
        self._lists = self._instructions.lists
        self._fingerprinter = fingerprinter
        self._index = index
        self._seed = seed
        self._changes = self._editor.changes
        self._false_duplicates: set[bytes] = set()
        """The entries with a new URN, which must be recorded even if the chart has their content."""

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
        changes, arrivals = (
            self._changes,
            fingerprinted(self._fingerprinter, payloads, entries, self._editor.new_id),
        )
        self._editor.lost_ids = set(lost_ids)
        if include_duplicates:
            changes.payloads, changes.fingerprints = (
                [arrival.payload for arrival in arrivals],
                [arrival.new for arrival in arrivals],
            )
            return changes
        self._index.seek(sought_keys(self._fingerprinter, arrivals, deletions))
        if any(arrival.condition.unless or arrival.condition.instead for arrival in arrivals):
            for versions in self._index.resources:
                self._editor.index_identifiers(versions)
        arrivals = self._with_unique_urns(arrivals)
        self._instructions.report_unknown_parents(arrivals)
        source_versions = [
            *(arrival.version for arrival in arrivals),
            *(deletion.version for deletion in deletions if deletion.version),
        ]
        replaced_groups, changed_orders = (
            self._instructions.replace_groups(source_versions),
            self._instructions.note_statuses(source_versions),
        )
        self._instructions.restore_serial_results(arrivals)
        self._rival_ids = rival_results(arrivals, replaced_groups)
        replacements_by_group = {
            self._fingerprinter.mark("group", name): (position, arrival.version)
            for position, arrival in enumerate(arrivals)
            for name in arrival.version.replaces
        }
        pairs, reports = conversion_pairs(self._index, arrivals), []
        moved_pairs = moved_copies.pairs(self._index, arrivals, self._editor.resource)
        self._note_halves(arrivals, deletions)
        self._lists.expect(arrival.new for arrival in arrivals)
        is_report_batch = (
            any(entry.is_in_report for entry in entries)
            if self._seed
            else is_report({arrival.new.kind for arrival in arrivals})
        )
        pairs = moved_pairs | pairs
        for position, arrival in enumerate(arrivals):
            if arrival.new.record in recorded_ids:
                changes.duplicates += 1
                self._editor.batch_resources.add(id(self._index.find(arrival.new.record)))
            elif position in moved_pairs and moved_copies.is_moved_copy(arrival.new):
                self._editor.skip(arrival, moved_pairs[position][1])
            elif arrival.new.group in replacements_by_group and precedes(
                position, arrival, replacements_by_group[arrival.new.group]
            ):
                self._editor.skip(arrival, None, is_older=True)
            elif (registered := self._patient_changed_by(arrival, is_in_report=is_report_batch)) is not None:
                self._keep_identity(arrivals, position, registered, pairs)
            elif arrival.new.kind == "DiagnosticReport" and arrival.new.group:
                reports.append(position)
            elif self._pressures.codes.of(arrival.new) and not arrival.condition.is_update:
                self._record_pressure(arrivals, position, pairs)
            else:
                self._place(arrivals, position, pairs)
                self._lists.note(arrival.new, arrivals[position].new.key)
                self._record_or_skip(
                    self._instructions.with_latest_status(arrivals[position]), pairs.get(position)
                )
        self._instructions.change_statuses(changed_orders)
        for deletion in deletions:
            if deletion.version is not None and deletion.version.statement.half:
                self._retract_half(deletion.version, deletion.version.statement)
            self._instructions.delete(deletion)
        self._instructions.withdraw_omitted(replaced_groups, "Observation")
        for final_result, versions in settled_preliminaries(self._index.resources):
            self._editor.withdraw(
                empty_fingerprint(sent_ms=final_result.sent_ms, sequence=final_result.sequence), versions
            )
        self._instructions.replace_retimed("Observation")
        self._record_reports(reports, pairs, arrivals, deletions)
        self._instructions.withdraw_omitted(replaced_groups)
        self._instructions.review_omitted_allergies(source_versions)
        self._instructions.review_diagnoses(source_versions, arrivals, deletions)
        self._instructions.replace_retimed("DiagnosticReport")
        for newer_versions, older_versions in outdated_duplicates(self._index):
            self._replace_under_alias(newer_versions, older_versions)
        for versions in obsolete_conversions([arrival.new for arrival in arrivals], self._index.resources):
            if id(versions) not in self._editor.batch_resources:
                self._editor.withdraw(empty_fingerprint(), versions)
        if self._editor.renamed:
            new_names = {name: self._editor.final_name(name) for name in self._editor.renamed}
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
        if condition.unless and (matches := self._editor.with_identifier(fingerprint.kind, condition.unless)):
            return self._editor.skip(arrival, matches[-1][-1])
        if (
            fingerprint.is_original
            and (stored_original := self._index.originals.get(fingerprint.source)) is not None
        ):
            return self._editor.skip(arrival, stored_original)
        if pair is not None and self._index.find(fingerprint.key):
            # An earlier release imported each version in a file as a record of its own.
            self._editor.withdraw(empty_fingerprint(), pair[0])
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
            return self._editor.add(
                arrival._replace(new=fingerprint._replace(updated_ms=updated_ms)), versions
            )
        if self._is_replaced(fingerprint):
            if pair is not None:  # An earlier release kept this version beside the one that replaced it.
                self._editor.withdraw(empty_fingerprint(), versions)
            return self._editor.skip(arrival, last_record(versions), is_older=True)
        if pair is not None and pair[1] is not versions[-1] and fingerprint.source == pair[1].source:
            return self._editor.skip(arrival, last_record(versions), is_older=True)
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
            if versions and versions[-1].kind == "Patient" and not is_retracted(versions[-1])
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
                self._editor.resource(newest) or {},
                arrival.resource,
                may_omit_name=is_document and not new.source,
            ):
                return versions
        return None

    def _keep_identity(
        self, arrivals: list[Arrival], position: int, registered: Versions, pairs: dict[int, ConversionPair]
    ) -> None:
        """Skip a Patient that must not become the chart's newest. If it reports a death, record only that change."""
        arrival = arrivals[position]
        if not is_deceased(arrival.resource):
            self._editor.skip(arrival, last_record(registered), is_older=True)
            if not arrival.version.sent_ms:
                self._changes.older -= 1  # It has a warning of its own.
                self._changes.renaming += 1
            return
        if (stored_raw := self._editor.content(registered[-1])) is not None:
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
                and same_content.record not in self._editor.added_ids
                and not fingerprint.key
            )
            if (
                is_known
                and (versions or "id" in arrival.resource)
                and fingerprint.record not in self._false_duplicates
            ):
                return self._editor.skip(arrival, same_content)
            changes.alike += any(old_version.record not in self._editor.added_ids for old_version in versions)
            return self._editor.add(arrival, [])
        if fingerprint.alias and not versions[-1].alias:
            self._note_alias(fingerprint, versions)
        newest_version = versions[-1]
        is_newer = (is_paired and fingerprint.source == newest_version.source) or supersedes(
            fingerprint, versions
        )
        # After a restore, an order's change of status looks like a manual correction.
        may_repeat = fingerprint.essence and fingerprint.kind not in order_status.TYPES
        stated_version = since_senders_version(fingerprint, versions)[0] if may_repeat else newest_version
        if (
            fingerprint.essence
            and fingerprint.essence != stated_version.essence
            and not is_retracted(newest_version)
        ):
            if is_newer:
                arrival = self._completed(arrival, newest_version, stated_version)
            elif (late_death := self._with_late_death(arrival, versions)) is not None:
                arrival, is_newer = late_death, True
            fingerprint = arrival.new
        self._editor.batch_resources.add(id(versions))
        if _is_same(fingerprint, newest_version) and not newest_version.withdrawal:
            if fingerprint.key or fingerprint.updated_ms > newest_version.updated_ms:
                self._editor.observe(
                    _restated(newest_version, fingerprint)
                    if is_newer or not fingerprint.key
                    else newest_version,
                    versions,
                )
            return self._editor.skip(arrival, newest_version)
        if is_newer and stated_version is not newest_version and _is_same(fingerprint, stated_version):
            self._editor.observe(_restated(newest_version, fingerprint)._replace(source=b""), versions)
            if newest_version.content != stated_version.content:
                self._editor.report(newest_version.record, newest_version, REPETITION_SKIPPED)
            return self._editor.skip(arrival, newest_version)
        if not is_newer:
            if fingerprint.kind in RESULT_TYPES and is_late_preliminary(fingerprint, versions):
                raw = bytes(arrival.payload.raw)
                changes.skipped_results.append(SkippedResult(raw, final_record=newest_version.record))
            return self._editor.skip(arrival, last_record(versions), is_older=True)
        return self._editor.add(arrival, versions)

    def _note_alias(self, fingerprint: RecordFingerprint, versions: Versions) -> None:
        """Store the key that a resource has under its other order number (placer or filler), even if the incoming
        version that states this key is skipped.
        """
        newest_version = versions[-1]._replace(alias=fingerprint.alias, alias_group=fingerprint.alias_group)
        if newest_version.record not in self._editor.added_ids:
            self._editor.observe(newest_version, versions)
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
            versions = self._instructions.deleted_versions(deletion)
            targets = self._instructions.retracted_resources(deletion, versions) if versions else []
            versions_by_reference[deletion.reference] = next(iter(targets), versions)
        retracted_references = {
            name
            for name, versions in versions_by_reference.items()
            if versions and is_retracted(versions[-1])
        }
        keys_in_message = {(arrival.new.source, arrival.new.key) for arrival in arrivals}
        results_by_group: dict[bytes, dict[bytes, str]] = {}
        for *_, newest_version in filter(None, self._index.resources):
            if newest_version.kind == "Observation" and not is_retracted(newest_version):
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
                self._instructions.delete(
                    Deletion(arrival.new.kind, arrival.new.reference, b"", arrival.version, is_error=True)
                )
                self._editor.skip(arrival, None)
            else:
                self._record_or_skip(rewritten(self._fingerprinter, arrival, raw), pair)

    def _versions_of(self, arrival: Arrival) -> Versions:
        """Return the known versions of an incoming resource."""
        fingerprint, condition = arrival.new, arrival.condition
        if condition.instead:
            matches = self._editor.with_identifier(fingerprint.kind, condition.instead)
            if len(matches) > 1:
                raise _condition_error(f"{condition.instead} names {len(matches)} records")
            if matches:
                return matches[0]
            # A resource may lack the identifier that its condition names. A repeat of it is still a duplicate.
            same_name_versions = self._index.find(fingerprint.name)
            is_repeat = (
                bool(same_name_versions)
                and same_name_versions[-1].content == fingerprint.content
                and same_name_versions[-1].record not in self._editor.added_ids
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
        if paired is not None and (paired.source == new.source or paired.successor):
            return
        if self._is_replaced(new):
            return
        list_placement = self._lists.place(arrival, versions) if paired is None else None
        if not versions and list_placement is None:
            return
        family = self._conflicts.family(versions, new.key, new.reference) if versions else []
        placement = list_placement or self._conflicts.place(
            new, statements.statement_of(arrival.resource), arrival.version, family
        )
        for sibling in placement.also_replaces:
            self._editor.withdraw(empty_fingerprint(sent_ms=new.sent_ms, sequence=new.sequence), sibling)
        if placement.versions is versions:
            return
        pairs.pop(position, None)
        if list_placement is None:
            self._instructions.protected_resources.update(map(id, family))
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
            self._editor.report(arrivals[position].new.name, new, placement.problem)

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
            if self._editor.batch_resources.isdisjoint((id(newer_versions), id(older_versions))):
                return
            old, new = (
                statements.statement_of(self._editor.resource(version) or {}) for version in (older, newer)
            )
            if old.name and old != new:
                self._editor.report(newer.name, newer, BOTH_STAY)
                return
        sent_ms, sequence = max(newer.sent_at, older.sent_at)
        self._editor.withdraw(empty_fingerprint(sent_ms=sent_ms, sequence=sequence), older_versions)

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
            self._editor.report(new.name, new, UNCERTAIN_TARGET)
        if match.panel is not None:
            pairs.pop(position, None)
            arrivals[position] = self._as_panel(arrival, match.panel, match.raw)
            if match.raw is None:
                return self._editor.skip(arrival, match.panel)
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
                    self._editor.withdraw(empty_fingerprint(), half_versions)
        return None

    def _as_panel(self, half: Arrival, panel: RecordFingerprint, raw: bytes | None) -> Arrival:
        """Return an incoming half under the names of its panel, and with the panel's new content if there is any."""
        if half.new.reference != panel.reference:
            self._editor.renamed[half.new.reference] = panel.reference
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
            self._editor.report(
                panels[0].name, panels[0], HALF_RETRACTED if len(panels) == 1 else UNCERTAIN_TARGET
            )
        if len(panels) == 1 and half.half == DIASTOLIC:  # The systolic half has the panel's own key.
            withdrawal = empty_fingerprint(sent_ms=sent_ms, sequence=sequence, stage=Stage.RETRACTED)
            self._editor.withdraw(withdrawal, self._index.find(panels[0].record))

    # --- empty fields -------------------------------------------------------------------------------------------------

    def _completed(self, arrival: Arrival, previous: RecordFingerprint, stated: RecordFingerprint) -> Arrival:
        """Return a new version with the elements of the previous version that its message left empty.

        `stated` is the sender's last version, which differs from `previous` after a manual correction.
        """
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
        if not elements or is_obsolete or is_retracted(new):
            return arrival
        old, current = self._editor.content(stated), self._editor.current_content(previous)
        statement = statements.statement_of(arrival.resource)
        fitting = [
            raw
            for raw in ([old] if current is old else [old, current])
            if raw and not statement.conflicts_with(statements.statement_of(parse(raw)))
        ]
        if not fitting:
            return arrival
        completed = self._completed_from(arrival, old if old in fitting else None, elements, previous)
        # A message that only repeats what its sender said before must not undo a manual correction.
        if current is old or _is_same(completed.new, stated):
            return completed
        return self._completed_from(arrival, current, elements, previous)

    def _completed_from(
        self, arrival: Arrival, old: bytes | None, elements: Sequence[str], previous: RecordFingerprint
    ) -> Arrival:
        if old is None:
            return arrival
        raw = partial_updates.completed(arrival.payload.raw, old, elements)
        return arrival if raw is arrival.payload.raw else self._combined(arrival, raw, previous)

    def _with_late_death(self, arrival: Arrival, versions: Versions) -> Arrival | None:
        """Return the current Patient with the death that an older message reports, unless a version has settled it."""
        resource, newest = arrival.resource, versions[-1]
        has_died = is_deceased(resource)
        if not has_died or (current := self._editor.current_content(newest)) is None:
            return None
        stored_resources = [
            self._editor.resource(version) for version in versions[-COMPARED_MAX:] if version.content
        ]
        if any(
            partial_updates.has_element(stored or {}, DEATH) for stored in (*stored_resources, parse(current))
        ):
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
        if (earlier := self._editor.added_payloads.get(previous.record)) is not None and earlier.classes != (
            GENERAL,
        ):
            classes = tuple(sorted({*classes, *earlier.classes} - {GENERAL}))
            labels = tuple(dict.fromkeys((*earlier.header.labels, *header.labels[1:])))
            header = msgspec.structs.replace(
                header, labels=labels[:LABELS_MAX], is_cut=header.is_cut or len(labels) > LABELS_MAX
            )
        self._changes.completed.add(arrival.new.record)
        return arrival._replace(payload=replace(payload, header=header, classes=classes))


def _restated(known_version: RecordFingerprint, repeated_version: RecordFingerprint) -> RecordFingerprint:
    """Return a stored version's fingerprint with the timestamps of a message that resent the same content. A version
    that arrives late must then be newer than that message to replace the stored one.
    """
    return known_version._replace(
        updated_ms=known_version.updated_ms if repeated_version.key else repeated_version.updated_ms,
        key=repeated_version.key or known_version.key,
        group=repeated_version.group or known_version.group,
        series=repeated_version.series or known_version.series,
        concept_names=known_version.concept_names or repeated_version.concept_names,
        source=repeated_version.source
        if repeated_version.key and repeated_version.source
        else known_version.source,
        sent_ms=repeated_version.sent_ms,
        sequence=repeated_version.sequence,
    )


def _condition_error(reason: str) -> Refused:
    return Refused("bundle.condition_failed", reason)


def _is_same(new: RecordFingerprint, stored: RecordFingerprint) -> bool:
    is_same_statement = bool(new.essence) and new.essence == stored.essence and new.name != stored.name
    return is_same_statement or new.content == stored.content
