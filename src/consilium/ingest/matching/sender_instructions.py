"""Apply what a message says about earlier records: status changes, corrected times, replaced lists and deletions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from consilium.ingest.matching import order_status, retimed_corrections
from consilium.ingest.matching.arrivals import (
    UNVERSIONED,
    Arrival,
    Deletion,
    rewritten,
)
from consilium.ingest.matching.chart_changes import UnresolvedChange
from consilium.ingest.matching.chart_editor import ChartEditor, empty_fingerprint, is_retracted
from consilium.ingest.matching.conflicts import (
    UNCERTAIN_TARGET,
    Conflicts,
)
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    Stage,
    Withdrawal,
)
from consilium.ingest.matching.list_entries import ListEntries
from consilium.ingest.matching.record_index import RecordIndex, Versions
from consilium.ingest.matching.series import only_measurement
from consilium.ingest.validation import statements
from consilium.ingest.validation.source_versions import SUPERSEDED, SourceVersion

_OMITTED_ALLERGY: Final = (
    "The sender's latest allergy list omits this allergy. It stays in the chart. If it no longer applies, ask the "
    "sender to delete it or to mark it as inactive."
)
OMITTED_DIAGNOSIS: Final = (
    "This diagnosis is not in the chart, because the sender's latest message omits it. That message may list only "
    "changes. Set `diagnosis_lists` in the sender's profile, and ask it to repeat the diagnoses that still hold."
)
_UNKNOWN_PARENT: Final = (
    "The message replaces a document that the chart does not have from this sender. If the chart has that document "
    "under another number, both are current. Ask the sender to cancel the earlier one."
)


class SenderInstructions:
    """Changes the chart's earlier records as one batch demands."""

    def __init__(
        self, fingerprinter: Fingerprinter, index: RecordIndex, editor: ChartEditor, conflicts: Conflicts
    ) -> None:
        self._fingerprinter, self._index, self._editor, self._conflicts = (
            fingerprinter,
            index,
            editor,
            conflicts,
        )
        self._changes = editor.changes
        self.lists = ListEntries(fingerprinter, index, editor)
        self.protected_resources: set[int] = set()
        """The resources that a correction may not have meant, so that this batch must not withdraw them."""

    def note_statuses(self, source_versions: Sequence[SourceVersion]) -> dict[bytes, str]:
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
                self._editor.observe(note, earlier_notes)
                changed_orders[group] = change.number
        return changed_orders

    def with_latest_status(self, arrival: Arrival) -> Arrival:
        """Return an incoming order with the status that a later message has given it."""
        if not (status := order_status.later_status(self._index, arrival.new)):
            return arrival
        return rewritten(
            self._fingerprinter,
            arrival,
            order_status.with_status(arrival.payload.raw, arrival.new.kind, status),
        )

    def change_statuses(self, changed_orders: Mapping[bytes, str]) -> None:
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
                if status and order.record not in self._editor.added_ids:
                    self._editor.copy(order, versions, status)
        for group, order_number in unknown_orders.items():
            status = self._index.find(order_status.status_key(group))[-1].status
            if status == SUPERSEDED:
                continue  # `report_unknown_parents` reports a missing document.
            reason = (
                f"The sender changed its status to {status}, but the chart has no such order from this sender. "
                "The change applies if the order arrives."
            )
            self._changes.unresolved.append(
                UnresolvedChange(group + status.encode(), f"Order {order_number}", reason)
            )

    def replace_retimed(self, resource_type: str) -> None:
        """Withdraw the results that a correction with another time replaces."""
        for correction, replaced_resources in retimed_corrections.replacements(
            self._index, resource_type, self._editor.added_ids
        ):
            if replaced_resources is None:
                reason = (
                    "The correction has a new time, and the earlier result that it replaces is uncertain. All results "
                    "stay in the chart. Ask the sender to retract the wrong one."
                )
                label = f"{resource_type} {correction.record.hex()}"
                self._changes.unresolved.append(UnresolvedChange(correction.key, label, reason))
            withdrawal = empty_fingerprint(
                sent_ms=correction.sent_ms, sequence=correction.sequence, replaced_by=correction.key
            )
            for versions in replaced_resources or ():
                old_version = versions[-1]
                self._editor.withdraw(withdrawal, versions)
                if not versions:  # It was never recorded, but the correction must not replace another one.
                    note = old_version._replace(
                        record=b"", withdrawal=Withdrawal.WITHDRAWN, replaced_by=correction.key
                    )
                    self._editor.observe(note, versions)

    def restore_serial_results(self, arrivals: Sequence[Arrival]) -> None:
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
                self._editor.observe(last_stated_version._replace(lacks_original=False), versions)
                matched_keys.add(key)
        for versions in filter(None, self._index.resources if matched_keys else ()):
            old_version = retimed_corrections.last_stated(versions)
            if versions[-1].replaced_by in matched_keys and old_version is not None and old_version.record:
                self._editor.copy(old_version, versions)

    def replace_groups(self, source_versions: Sequence[SourceVersion]) -> dict[bytes, tuple[int, int]]:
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
                self._editor.observe(empty_fingerprint(group=group, sent_ms=sent_ms, sequence=sequence))
        return replaced_groups

    def withdraw_omitted(
        self, replaced_groups: Mapping[bytes, tuple[int, int]], resource_type: str | None = None
    ) -> None:
        """Withdraw the resources that belonged to a replaced report or list but are missing from its new version. If
        `resource_type` is given, withdraw only resources of that type.
        """
        for versions in filter(None, self._index.resources if replaced_groups else ()):
            newest_version = versions[-1]
            if (
                newest_version.group in replaced_groups
                and id(versions) not in self._editor.batch_resources
                and id(versions) not in self.protected_resources
                and resource_type in (None, newest_version.kind)
            ):
                sent_ms, sequence = replaced_groups[newest_version.group]
                self._editor.withdraw(empty_fingerprint(sent_ms=sent_ms, sequence=sequence), versions)
                self._editor.batch_resources.add(id(versions))

    def delete(self, deletion: Deletion) -> None:
        """Withdraw the resource that a deletion names, or remember the deletion if the resource is unknown."""
        version = deletion.version or UNVERSIONED
        name_hash, key_hash = (
            self._fingerprinter.mark("name", deletion.reference),
            self._fingerprinter.mark("key", version.key),
        )
        if not name_hash and not key_hash:
            return  # The change only replaces groups.
        withdrawal = empty_fingerprint(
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
        if versions := self.deleted_versions(deletion):
            if (entries := self.lists.deleted_diagnoses(version, versions)) is not None:
                # After a retraction, an erased diagnosis would count as new if its sender listed it again.
                omission = withdrawal._replace(stage=Stage.FINAL, withdrawal=Withdrawal.WITHDRAWN)
                for entry in entries:
                    is_omitted = not version.key and self.lists.is_erased(entry)
                    self._editor.withdraw(omission if is_omitted else withdrawal, entry)
                return
            targets = self.retracted_resources(deletion, versions)
            if not targets:
                self._editor.report(
                    name_hash + version.statement.name.encode(), versions[-1], UNCERTAIN_TARGET
                )
            for target in targets:
                self._editor.withdraw(withdrawal, target)
            self._editor.batch_resources.update(map(id, (versions, *targets)))
        elif deletion.record:
            self._editor.withdraw(
                withdrawal, [withdrawal._replace(record=deletion.record, withdrawal=Withdrawal.NONE)]
            )
        elif withdrawal.sent_ms:
            self._editor.observe(withdrawal._replace(updated_ms=withdrawal.sent_ms))

    def retracted_resources(self, deletion: Deletion, versions: Versions) -> list[Versions]:
        """Return those of a resource and its siblings that a deletion means."""
        version = deletion.version or UNVERSIONED
        if not version.key or versions[-1].kind not in statements.TYPES:
            return [versions]
        family = self._conflicts.family(
            versions, self._fingerprinter.mark("key", version.key), deletion.reference
        )
        return self._conflicts.retraction_targets(version.statement, version, family)

    def deleted_versions(self, deletion: Deletion) -> Versions:
        """Return the known versions of the resource that a deletion names."""
        version, keyed_hash = deletion.version or UNVERSIONED, self._fingerprinter.mark
        versions = self._index.find(
            keyed_hash("key", version.key), deletion.record, keyed_hash("name", deletion.reference)
        )
        series = keyed_hash("key", version.series)
        versions = versions or only_measurement(self._index.resources, keyed_hash("key", version.key), series)
        former_versions = self._index.find(keyed_hash("name", version.former))
        return versions or ([] if former_versions and former_versions[-1].key else former_versions)

    def report_unknown_parents(self, arrivals: Sequence[Arrival]) -> None:
        """Report each document that replaces one that the chart does not have."""
        for arrival in arrivals:
            if not (parent := self._fingerprinter.mark("group", arrival.version.parent)):
                continue
            stored = (versions[-1] for versions in self._index.resources if versions)
            incoming = (other.new for other in arrivals if other.new.source != arrival.new.source)
            if all(version.group != parent for version in (*stored, *incoming)):
                self._editor.report(parent, arrival.new, _UNKNOWN_PARENT)

    def review_diagnoses(
        self,
        source_versions: Sequence[SourceVersion],
        arrivals: Sequence[Arrival],
        deletions: Sequence[Deletion],
    ) -> None:
        """Report the diagnoses that a doubtful list displaces, and those that a deletion may have meant."""
        doubtful_lists = self._list_times(source_versions)
        for omitted in self._changes.withdrawn:
            if (
                omitted.kind == "Condition"
                and omitted.group in doubtful_lists
                and omitted.stage is not Stage.RETRACTED
                and not self.lists.is_erased(self._index.find(omitted.earlier))
            ):
                self._editor.report(
                    omitted.earlier, omitted._replace(record=omitted.earlier), OMITTED_DIAGNOSIS
                )
        retractions = [
            deletion.version for deletion in deletions if deletion.version and deletion.kind == "Condition"
        ]
        for arrival in arrivals:
            if (new := arrival.new).kind != "Condition":
                continue
            if new.stage is Stage.RETRACTED:
                retractions.append(
                    arrival.version._replace(statement=statements.statement_of(arrival.resource))
                )
            elif new.group in doubtful_lists and not self._index.find(new.key):
                self._editor.report(new.key, new._replace(record=b""), OMITTED_DIAGNOSIS)
        for retraction in retractions:
            if retraction.key and any(retraction.statement) and not retraction.replaces:
                self._report_missed_diagnoses(retraction)

    def _report_missed_diagnoses(self, retraction: SourceVersion) -> None:
        """Report each diagnosis that a deletion describes, but has missed because only one of them has a number."""
        target = self._index.find(self._fingerprinter.mark("key", retraction.key))
        if any(version.content and version.stage is not Stage.RETRACTED for version in target):
            return
        group = self._fingerprinter.mark("group", retraction.group)
        for *_, newest in filter(None, self._index.resources if group else ()):
            if (
                (newest.kind, newest.group) == ("Condition", group)
                and not is_retracted(newest)
                and newest.sent_at < (retraction.sent_ms, retraction.message_ms)
                and (resource := self._editor.resource(newest))
                and not statements.statement_of(resource).conflicts_with(retraction.statement)
            ):
                self._editor.report(newest.record, newest, UNCERTAIN_TARGET)

    def _list_times(self, source_versions: Sequence[SourceVersion]) -> dict[bytes, tuple[int, int]]:
        """Return the time and sequence number of the latest message for each list whose omissions need a review."""
        list_times: dict[bytes, tuple[int, int]] = {}
        for version in source_versions:
            for group in (self._fingerprinter.mark("group", name) for name in version.lists):
                list_times[group] = max(list_times.get(group, (0, 0)), (version.sent_ms, version.message_ms))
        return list_times

    def review_omitted_allergies(self, source_versions: Sequence[SourceVersion]) -> None:
        """Report the allergies that a later list omits. Withdraw only entries such as "No known allergies"."""
        list_times = self._list_times(source_versions)
        for versions in filter(None, self._index.resources if list_times else ()):
            newest = versions[-1]
            if (list_time := list_times.get(newest.group)) is None:
                continue
            if newest.kind != statements.ALLERGY or is_retracted(newest):
                continue
            if newest.sent_at > list_time or (
                newest.sent_at == list_time and id(versions) in self._editor.batch_resources
            ):
                continue
            resource = self._editor.resource(newest) or {}
            if statements.names_no_allergen(resource):
                self._editor.withdraw(
                    empty_fingerprint(sent_ms=list_time[0], sequence=list_time[1]), versions
                )
            elif resource and not statements.is_inactive(resource):
                self._editor.report(newest.key, newest, _OMITTED_ALLERGY)
