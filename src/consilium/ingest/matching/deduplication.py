"""Decide what a patient's incoming resources and deletions change in the chart, whatever their source.

An EHR exports the whole chart each time. A record with known content is skipped, and new content under a known name
becomes a new version, unless `ordering` finds that it is older. A report or list that arrives completely withdraws the
members that it lacks.

A name identifies a record only if it is a sender's key, a URL or an id of at least LASTING_ID_CHARS. Two systems may
both have an `Observation/7`, so both records are kept and the operator is warned.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

from consilium.client.operations.records.records import Payload
from consilium.client.session import new_id
from consilium.ingest.matching import order_status, retimed_corrections
from consilium.ingest.matching.conversions import obsolete_conversions, overlap, pair_conversions
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Stage,
    Withdrawal,
    derived_references,
    is_address,
    parse,
)
from consilium.ingest.matching.order_numbers import outdated_duplicates
from consilium.ingest.matching.ordering import is_deleted_by, supersedes
from consilium.ingest.matching.record_index import RecordIndex, Versions, last_record
from consilium.ingest.matching.report_results import listed_results, with_results
from consilium.ingest.matching.reused_urns import false_duplicates
from consilium.ingest.matching.series import only_measurement, settled_preliminaries
from consilium.ingest.validation.bundle import Entry
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.sender_addresses import base_in
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused

LASTING_ID_CHARS: Final = 20

_UNCONDITIONAL: Final = Condition()
_UNVERSIONED: Final = SourceVersion()
_REFERENCE: Final = re.compile(rb'("reference"\s*:\s*)("[^"\\]*")')


_Pair = tuple[Versions, RecordFingerprint]


class Deletion(NamedTuple):
    """The deletion of a resource, which is identified by its sender's key, its ledger id or its reference.

    `is_error` means that the source says that the resource was entered in error.
    """

    kind: str
    reference: str
    record: bytes = b""
    version: SourceVersion | None = None
    is_error: bool = False


class RecordCopy(NamedTuple):
    """A new version with the content of the record `origin`, and with another `status` if one is given."""

    new: RecordFingerprint
    origin: bytes
    status: str = ""


class UnresolvedChange(NamedTuple):
    """A change that matches no record or several. `key` identifies it, and `label` names it for a reviewer."""

    key: bytes
    label: str
    reason: str


@dataclass(slots=True)
class DeduplicationResult:
    """The changes to make in a chart, and counts of what was skipped.

    Attributes:
        payloads: The records to write.
        noted: The fingerprint of each payload.
        withdrawn: The fingerprints of the final versions that must be written for withdrawn resources.
        copies: The new versions that must be made from earlier records.
        unresolved: The changes that a person must check.
        observed: Fingerprints that need no record: later times of known versions, and replaced groups.
        to_erase: Records that were withdrawn before, and that their source now says were entered in error.
        corrected: Maps each new version to the record that it replaces.
        history: The earlier versions of each new version.
        same: Maps a skipped payload's id to the existing record.
        about_patient: The URLs of the resources that name their patient, with their `meta.lastUpdated`.
        restored: The number of known resources that are recorded again, because no node has their envelopes.
        moved: The number of resources that were withdrawn from another patient's chart.
        unwithdrawn: The number of resources that only an erasure can withdraw, and that stay in the chart.
    """

    payloads: list[Payload] = field(default_factory=list)
    noted: list[RecordFingerprint] = field(default_factory=list)
    withdrawn: list[RecordFingerprint] = field(default_factory=list)
    copies: list[RecordCopy] = field(default_factory=list)
    unresolved: list[UnresolvedChange] = field(default_factory=list)
    observed: list[RecordFingerprint] = field(default_factory=list)
    to_erase: list[bytes] = field(default_factory=list)
    corrected: dict[bytes, bytes] = field(default_factory=dict)
    history: dict[bytes, Versions] = field(default_factory=dict)
    same: dict[bytes, bytes] = field(default_factory=dict)
    about_patient: dict[str, int] = field(default_factory=dict)
    known: int = 0
    older: int = 0
    erased: int = 0
    alike: int = 0
    restored: int = 0
    moved: int = 0
    unwithdrawn: int = 0

    def drop(self, identifiers: Collection[bytes]) -> int:
        """Remove the payloads and withdrawals with these ids, and return the number of those payloads."""
        count = len(self.payloads)
        self.payloads = [one for one in self.payloads if one.record not in identifiers]
        self.noted = [one for one in self.noted if one.record not in identifiers]
        self.withdrawn = [one for one in self.withdrawn if one.record not in identifiers]
        self.copies = [one for one in self.copies if one.new.record not in identifiers]
        self.corrected = {new: old for new, old in self.corrected.items() if new not in identifiers}
        return count - len(self.payloads)

    def rename(self, assigned: bytes, record: bytes) -> None:
        """Give a payload another ledger id."""
        self.payloads = [
            replace(one, record=record) if one.record == assigned else one for one in self.payloads
        ]
        self.noted = [one._replace(record=record) if one.record == assigned else one for one in self.noted]
        self.history[record] = self.history.pop(assigned, [])
        self.same = {new: record if known == assigned else known for new, known in self.same.items()}
        self.same[assigned] = record

    @property
    def notes(self) -> tuple[str, ...]:
        """Warnings for the operator."""
        notes = (
            (self.restored, "records that no node had any more, and that were restored as new versions: {}"),
            (self.older, "records skipped because a newer version was already imported: {}"),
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
        unresolved = tuple(f"{one.label} needs review. {one.reason}" for one in self.unresolved)
        return tuple(text.format(count) for count, text in notes if count) + unresolved


class _Incoming(NamedTuple):
    """A payload with its fingerprint and what its sender stated."""

    payload: Payload
    new: RecordFingerprint
    condition: Condition
    version: SourceVersion

    @property
    def resource(self) -> Mapping[str, Any]:
        """The parsed resource. It is not kept, because it is ten times as large as its bytes."""
        return parse(self.payload.raw)


class RecordDeduplicator:
    """Compares one batch with a patient's chart, and adds its changes to `index`. This is CPU-heavy and does no I/O.

    If `seed` is given, the ids that it assigns are the same whenever the batch is retried.
    """

    def __init__(self, marks: Fingerprinter, index: RecordIndex, seed: bytes = b"") -> None:
        self._marks = marks
        self._index = index
        self._seed = seed
        self._found = DeduplicationResult()
        self._added: set[bytes] = set()
        self._current: set[int] = set()
        """The resources that this batch contains, by the identity of their list of versions."""
        self._renamed: dict[str, str] = {}
        """Maps the reference of each skipped conversion to that of the record in the chart."""
        self._lost: set[bytes] = set()
        self._false_duplicates: set[bytes] = set()
        self._identified: dict[bytes, dict[int, Versions]] = {}

    def sort(
        self,
        payloads: Sequence[Payload],
        entries: Sequence[Entry] = (),
        deletions: Sequence[Deletion] = (),
        *,
        again: bool = False,
        recorded: Collection[bytes] = (),
        lost: Collection[bytes] = (),
    ) -> DeduplicationResult:
        """Select the payloads to record, or all of them if `again` is set, and the resources to withdraw.

        `entries` belong to the first payloads, in order. The ledger already has the payloads with ids in `recorded`.
        A duplicate of a record in `lost` becomes that record's next version.

        Raises:
            Refused: `bundle.condition_failed`.
        """
        found, incoming = self._found, self._fingerprinted(payloads, entries)
        self._lost = set(lost)
        if again:
            found.payloads, found.noted = [one.payload for one in incoming], [one.new for one in incoming]
            return found
        if any(one.condition.unless or one.condition.instead for one in incoming):
            for versions in self._index.resources:
                self._identify(versions)
        self._false_duplicates = false_duplicates(
            [(entry.new, entry.payload.raw) for entry in incoming],
            {entry.new.record for entry in incoming if _has_identity(entry)},
            self._index,
        )
        stated = [*(one.version for one in incoming), *(one.version for one in deletions if one.version)]
        replaced, changed = self._replace_groups(stated), self._note_statuses(stated)
        self._restore_serial_results(incoming)
        replacing = {
            self._marks.mark("group", name): (position, one.version)
            for position, one in enumerate(incoming)
            for name in one.version.replaces
        }
        pairs, reports = self._paired(incoming), []
        for position, one in enumerate(incoming):
            if one.new.record in recorded:
                found.known += 1
                self._current.add(id(self._index.find(one.new.record)))
            elif one.new.group in replacing and _precedes(position, one, replacing[one.new.group]):
                self._skip(one, None, is_older=True)
            elif one.new.kind == "DiagnosticReport" and one.new.group:
                reports.append((one, pairs.get(position)))
            else:
                self._take(self._with_latest_status(one), pairs.get(position))
        self._change_statuses(changed)
        for deletion in deletions:
            self._delete(deletion)
        self._withdraw_omitted(replaced, "Observation")
        for final, versions in settled_preliminaries(self._index.resources):
            self._withdraw(_bare(sent_ms=final.sent_ms, sequence=final.sequence), versions)
        self._replace_retimed("Observation")
        self._take_reports(reports, incoming, deletions)
        self._withdraw_omitted(replaced)
        self._replace_retimed("DiagnosticReport")
        for (sent_ms, sequence), versions in outdated_duplicates(self._index):
            self._withdraw(_bare(sent_ms=sent_ms, sequence=sequence), versions)
        for versions in obsolete_conversions([one.new for one in incoming], self._index.resources):
            if id(versions) not in self._current:
                self._withdraw(_bare(), versions)
        if self._renamed:
            pending = zip(found.payloads, found.noted, strict=True)
            found.payloads = [self._relinked(one) if new.essence else one for one, new in pending]
        return found

    # --- resources ----------------------------------------------------------------------------------------------------

    def _fingerprinted(self, payloads: Sequence[Payload], entries: Sequence[Entry]) -> list[_Incoming]:
        incoming = []
        for position, payload in enumerate(payloads):
            entry = entries[position] if position < len(entries) else None
            resource, record = parse(payload.raw), payload.record or self._new_id(str(position))
            condition, version = (None, None) if entry is None else (entry.condition, entry.version)
            new = self._marks.of(record, payload.header, resource, version)
            incoming.append(
                _Incoming(
                    replace(payload, record=record),
                    new,
                    condition or _UNCONDITIONAL,
                    version or _UNVERSIONED,
                )
            )
        sources = {
            reference: one.new.source
            for one in incoming
            if one.new.is_original
            for reference in derived_references(one.resource)
        }
        for position, one in enumerate(incoming):
            if source := sources.get(one.new.reference):
                if one.new.essence and not one.new.is_original:
                    new = one.new._replace(source=source)
                else:
                    new = self._marks.converted(one.new, one.resource, source)
                incoming[position] = one._replace(new=new)
        flagged = retimed_corrections.flag_corrections([one.new for one in incoming])
        return [
            one if new is one.new else one._replace(new=new)
            for one, new in zip(incoming, flagged, strict=True)
        ]

    def _paired(self, incoming: Sequence[_Incoming]) -> dict[int, _Pair]:
        """Pair the converted resources whose names are unknown with records that this batch does not name."""
        if not any(one.new.source for one in incoming):
            return {}
        named = [self._index.find(one.new.key, one.new.name) for one in incoming]
        unnamed = {
            position: one.new
            for position, one in enumerate(incoming)
            if one.new.source and not one.new.is_original and not named[position]
        }
        if not unnamed:
            return {}
        claimed = set(map(id, named))
        return pair_conversions(
            unnamed, [one for one in self._index.resources if one and id(one) not in claimed]
        )

    def _take(self, one: _Incoming, pair: _Pair | None) -> None:
        """Record a resource, or skip it as a duplicate or an older version."""
        new, condition = one.new, one.condition
        if condition.unless and (matches := self._with_identifier(new.kind, condition.unless)):
            return self._skip(one, matches[-1][-1])
        if new.is_original and (stored := self._index.originals.get(new.source)) is not None:
            return self._skip(one, stored)
        if pair is not None and self._index.find(new.key):
            # An earlier release imported each version in a file as a record of its own.
            self._withdraw(_bare(), pair[0])
            pair = None
        versions = self._versions_of(one) if pair is None else pair[0]
        expected = self._marks.mark("version", condition.version)
        if expected and (not versions or versions[-1].version != expected):
            raise _failed(f"the newest {new.kind} recorded here is not version {condition.version}")
        if new.updated_ms and _names_its_patient(one):
            self._found.about_patient[new.reference] = new.updated_ms
        if condition.record:
            # The sender saw the current version, so this one follows it even if it repeats old content.
            updated_ms = max([new.updated_ms, *(old.updated_ms for old in versions[-1:])])
            return self._add(one._replace(new=new._replace(updated_ms=updated_ms)), versions)
        if new.sent_ms and (new.sent_ms, new.sequence) < self._index.replaced.get(new.group, (0, 0)):
            if pair is not None:  # An earlier release kept this version beside the one that replaced it.
                self._withdraw(_bare(), versions)
            return self._skip(one, last_record(versions), is_older=True)
        if pair is not None and pair[1] is not versions[-1] and new.source == pair[1].source:
            return self._skip(one, last_record(versions), is_older=True)
        return self._compare(one, versions, is_paired=pair is not None)

    def _compare(self, one: _Incoming, versions: Versions, *, is_paired: bool) -> None:
        new, found = one.new, self._found
        is_lasting = is_paired or _has_identity(one)
        if not versions or not is_lasting:
            # A search identifies a resource by URL, and a bulk export by id.
            known = self._index.contents.get(new.content)
            is_known = known is not None and known.record not in self._added and not new.key
            if is_known and (versions or "id" in one.resource) and new.record not in self._false_duplicates:
                return self._skip(one, known)
            found.alike += any(old.record not in self._added for old in versions)
            return self._add(one, [])
        if new.alias and not versions[-1].alias:
            self._note_alias(new, versions)
        newest = versions[-1]
        is_newer = (is_paired and new.source == newest.source) or supersedes(new, versions)
        is_same = new.content == newest.content or (
            bool(new.essence) and new.essence == newest.essence and new.name != newest.name
        )
        self._current.add(id(versions))
        if is_same and not newest.withdrawal:
            if new.key or new.updated_ms > newest.updated_ms:
                self._observe(_restated(newest, new) if is_newer or not new.key else newest, versions)
            return self._skip(one, newest)
        if not is_newer:
            return self._skip(one, last_record(versions), is_older=True)
        return self._add(one, versions)

    def _note_alias(self, new: RecordFingerprint, versions: Versions) -> None:
        """Remember a resource's other key, even if the version that states it is skipped."""
        newest = versions[-1]._replace(alias=new.alias, alias_group=new.alias_group)
        if newest.record not in self._added:
            self._observe(newest, versions)
        elif versions[-1] in self._found.noted:
            self._found.noted[self._found.noted.index(versions[-1])] = newest
            versions[-1] = newest

    def _take_reports(
        self,
        reports: Sequence[tuple[_Incoming, _Pair | None]],
        incoming: Sequence[_Incoming],
        deletions: Sequence[Deletion],
    ) -> None:
        """Take the senders' reports, each with all of its current results. A report that has lost them all goes too."""
        if not reports:
            return
        sent = {one.new.reference: self._index.find(one.new.key, one.new.name) for one in incoming}
        sent |= {one.reference: self._deleted(one) for one in deletions}
        gone = {name for name, versions in sent.items() if versions and _is_retracted(versions[-1])}
        in_message = {(one.new.source, one.new.key) for one in incoming}
        current: dict[bytes, dict[bytes, str]] = {}
        for *_, newest in filter(None, self._index.resources):
            if newest.kind == "Observation" and not _is_retracted(newest):
                current.setdefault(newest.group, {})[newest.key] = newest.reference
        for one, pair in reports:
            members, listed = current.get(one.new.group, {}), listed_results(one.resource)
            results = [name for key, name in members.items() if (one.new.source, key) not in in_message]
            results += [name for name in listed if name not in gone]
            if results == listed:
                self._take(one, pair)
            elif (raw := with_results(one.payload.raw, results)) is None:
                self._delete(Deletion(one.new.kind, one.new.reference, b"", one.version, is_error=True))
                self._skip(one, None)
            else:
                self._take(self._rewritten(one, raw), pair)

    def _rewritten(self, one: _Incoming, raw: bytes) -> _Incoming:
        new = self._marks.rewritten(one.new, one.payload.header, raw)
        return one._replace(payload=replace(one.payload, raw=raw), new=new)

    def _versions_of(self, one: _Incoming) -> Versions:
        """Return the known versions of an incoming resource."""
        new, condition = one.new, one.condition
        if condition.instead:
            matches = self._with_identifier(new.kind, condition.instead)
            if len(matches) > 1:
                raise _failed(f"{condition.instead} names {len(matches)} records")
            if matches:
                return matches[0]
            # A resource may lack the identifier that its condition names. A repeat of it is still a duplicate.
            same = self._index.find(new.name)
            is_repeat = bool(same) and same[-1].content == new.content and same[-1].record not in self._added
            return same if is_repeat else []
        if versions := self._index.find(condition.record, new.key, new.name):
            return versions
        if new.stage >= Stage.CORRECTED and (
            versions := only_measurement(self._index.resources, new.key, new.series)
        ):
            return versions
        versions = self._index.find(self._marks.mark("name", one.version.former))
        # An earlier release gave serial results one name, so only the result of the same time continues its record.
        is_free = bool(versions) and not versions[-1].key
        is_timed = new.kind in ("Observation", "DiagnosticReport")
        return versions if is_free and (not is_timed or overlap(new, versions[-1])) else []

    def _add(self, one: _Incoming, versions: Versions) -> None:
        found, new = self._found, one.new
        if (previous := retimed_corrections.last_stated(versions)) is not None:
            new = new._replace(lacks_original=previous.lacks_original)
        if versions and not new.alias:
            new = new._replace(alias=versions[-1].alias, alias_group=versions[-1].alias_group)
        while versions and versions[-1].record in self._added:
            # The batch has two versions of this resource, and only the newer one is recorded.
            older = versions.pop()
            found.older += found.drop({older.record})
            found.same[older.record] = new.record
            if older.essence and older.reference not in ("", new.reference):
                self._renamed[older.reference] = new.reference
        before = last_record(versions)
        outdated = one.condition.record if before is None else before.record
        if (earlier := b"" if before is None else before.record) != new.earlier:
            new = new._replace(earlier=earlier)
        if before is not None and one.condition.record:
            new = new._replace(key=before.key, group=before.group, sent_ms=before.sent_ms)
        # A pending erasure covers all later versions, so a resource that returns starts a new record.
        if outdated and (before is None or before.withdrawal is not Withdrawal.ERASED):
            found.corrected[new.record] = outdated
            found.history[new.record] = [old for old in versions if old.record]
        found.payloads.append(one.payload)
        found.noted.append(new)
        self._added.add(new.record)
        self._index.add(new, versions)
        indexed = self._index.find(new.record)
        self._current.add(id(indexed))
        self._identify(indexed)

    def _skip(self, one: _Incoming, known: RecordFingerprint | None, *, is_older: bool = False) -> None:
        if known is not None and known.record in self._lost and known.content == one.new.content:
            self._restore(one, known)
            return
        self._found.older += is_older
        self._found.known += not is_older
        if known is not None:
            self._found.same[one.new.record] = known.record
            self._current.add(id(self._index.find(known.record)))
            if one.new.essence and known.reference not in ("", one.new.reference):
                self._renamed[one.new.reference] = known.reference

    def _restore(self, one: _Incoming, lost: RecordFingerprint) -> None:
        """Record a resource again, as the next version of a record that has the same content and is lost."""
        found, versions = self._found, self._index.find(lost.record)
        stated = next(old for old in versions if old.record == lost.record)
        new = stated._replace(record=one.new.record, earlier=lost.record)
        self._lost.remove(lost.record)
        found.restored += 1
        found.corrected[new.record] = lost.record
        found.history[new.record] = [old for old in versions if old.record]
        found.payloads.append(one.payload)
        found.noted.append(new)
        self._added.add(new.record)
        self._index.add(new, versions)

    def _relinked(self, payload: Payload) -> Payload:
        """Make a converted resource's references to skipped resources point to the records in the chart."""

        def relink(match: re.Match[bytes]) -> bytes:
            name, seen = match[2][1:-1].decode(), set()
            while name in self._renamed and name not in seen:
                seen.add(name)
                name = self._renamed[name]
            return match[1] + json.dumps(name).encode() if seen else match[0]

        return replace(payload, raw=_REFERENCE.sub(relink, payload.raw))

    def _copy(self, old: RecordFingerprint, versions: Versions, status: str = "") -> None:
        """Add a new version of a resource with the content of its `old` one, which is on the ledger."""
        before = last_record(versions) or old
        new = old._replace(record=self._new_id(f"copy of {before.record.hex()}"), earlier=before.record)
        self._found.copies.append(RecordCopy(new, old.record, status))
        self._found.corrected[new.record] = before.record
        self._found.history[new.record] = [one for one in versions if one.record]
        self._added.add(new.record)
        self._index.add(new, versions)

    # --- status changes -----------------------------------------------------------------------------------------------

    def _note_statuses(self, stated: Sequence[SourceVersion]) -> dict[bytes, str]:
        """Note each order's latest status change. Return the numbers of the orders that have a new one, by group."""
        changed = {}
        for version, change in [(one, change) for one in stated for change in one.statuses]:
            group = self._marks.mark("group", change.group)
            name = order_status.status_key(group)
            note = _bare(name=name, status=change.status, withdrawal=Withdrawal.WITHDRAWN)
            note = note._replace(sent_ms=version.sent_ms, sequence=version.message_ms)
            known = self._index.find(name)
            if not known or (note != known[-1] and note.sent_at >= known[-1].sent_at):
                self._observe(note, known)
                changed[group] = change.number
        return changed

    def _with_latest_status(self, one: _Incoming) -> _Incoming:
        if not (status := order_status.later_status(self._index, one.new)):
            return one
        return self._rewritten(one, order_status.with_status(one.payload.raw, one.new.kind, status))

    def _change_statuses(self, changed: Mapping[bytes, str]) -> None:
        """Give the orders on the ledger their new status, and report each change whose order is unknown."""
        unknown = dict(changed)
        for versions in filter(None, self._index.resources if changed else ()):
            order = versions[-1]
            if order.kind in order_status.ORDERS and (
                groups := changed.keys() & {order.group, order.alias_group}
            ):
                for group in groups:
                    unknown.pop(group, None)
                status = order_status.later_status(self._index, order)
                if status and order.record not in self._added:
                    self._copy(order, versions, status)
        for group, number in unknown.items():
            status = self._index.find(order_status.status_key(group))[-1].status
            reason = (
                f"The sender changed its status to {status}, but the chart has no such order from this sender. "
                "The change applies if the order arrives."
            )
            self._found.unresolved.append(
                UnresolvedChange(group + status.encode(), f"Order {number}", reason)
            )

    # --- corrections that change a time -------------------------------------------------------------------------------

    def _replace_retimed(self, kind: str) -> None:
        for correction, replaced in retimed_corrections.replacements(self._index, kind, self._added):
            if replaced is None:
                reason = (
                    "The correction has a new time, and the earlier result that it replaces is uncertain. All results "
                    "stay in the chart. Ask the sender to retract the wrong one."
                )
                label = f"{kind} {correction.record.hex()}"
                self._found.unresolved.append(UnresolvedChange(correction.key, label, reason))
            gone = _bare(sent_ms=correction.sent_ms, sequence=correction.sequence, replaced_by=correction.key)
            for versions in replaced or ():
                old = versions[-1]
                self._withdraw(gone, versions)
                if not versions:  # It was never recorded, but the correction must not replace another one.
                    note = old._replace(
                        record=b"", withdrawal=Withdrawal.WITHDRAWN, replaced_by=correction.key
                    )
                    self._observe(note, versions)

    def _restore_serial_results(self, incoming: Sequence[_Incoming]) -> None:
        """Restore what a correction replaced, if the version that it really corrects has arrived after it."""
        matched = set()
        for key, sent_at in retimed_corrections.original_times([one.new for one in incoming]).items():
            versions = self._index.find(key)
            known = retimed_corrections.last_stated(versions)
            if known is not None and known.lacks_original and sent_at <= known.sent_at:
                self._observe(known._replace(lacks_original=False), versions)
                matched.add(key)
        for versions in filter(None, self._index.resources if matched else ()):
            old = retimed_corrections.last_stated(versions)
            if versions[-1].replaced_by in matched and old is not None and old.record:
                self._copy(old, versions)

    # --- withdrawals --------------------------------------------------------------------------------------------------

    def _replace_groups(self, stated: Sequence[SourceVersion]) -> dict[bytes, tuple[int, int]]:
        """Note the groups that the batch carries completely, and return the time of each."""
        replaced: dict[bytes, tuple[int, int]] = {}
        for version in stated:
            for group in (self._marks.mark("group", name) for name in version.replaces):
                replaced[group] = max(replaced.get(group, (0, 0)), (version.sent_ms, version.message_ms))
        for group, (sent_ms, sequence) in replaced.items():
            if (sent_ms, sequence) > self._index.replaced.get(group, (0, 0)):
                self._observe(_bare(group=group, sent_ms=sent_ms, sequence=sequence))
        return replaced

    def _withdraw_omitted(self, replaced: Mapping[bytes, tuple[int, int]], kind: str | None = None) -> None:
        """Withdraw the members of replaced groups that the batch lacks, or only those of one resource type."""
        for versions in filter(None, self._index.resources if replaced else ()):
            newest = versions[-1]
            if newest.group in replaced and id(versions) not in self._current and kind in (None, newest.kind):
                sent_ms, sequence = replaced[newest.group]
                self._withdraw(_bare(sent_ms=sent_ms, sequence=sequence), versions)
                self._current.add(id(versions))

    def _delete(self, deletion: Deletion) -> None:
        version = deletion.version or _UNVERSIONED
        name, key = self._marks.mark("name", deletion.reference), self._marks.mark("key", version.key)
        if not name and not key:
            return  # The change only replaces groups.
        gone = _bare(
            name=name or key,
            kind=deletion.kind,
            reference=deletion.reference,
            key=key,
            alias=self._marks.mark("key", version.alias),
            group=self._marks.mark("group", version.group),
            sent_ms=version.sent_ms,
            sequence=version.message_ms,
            stage=Stage.RETRACTED if deletion.is_error else Stage.FINAL,
            withdrawal=Withdrawal.ERASED if deletion.is_error else Withdrawal.WITHDRAWN,
        )
        if versions := self._deleted(deletion):
            self._withdraw(gone, versions)
            self._current.add(id(versions))
        elif deletion.record:
            self._withdraw(gone, [gone._replace(record=deletion.record, withdrawal=Withdrawal.NONE)])
        elif gone.sent_ms:
            self._observe(gone._replace(updated_ms=gone.sent_ms))

    def _deleted(self, deletion: Deletion) -> Versions:
        """Return the known versions of the resource that a deletion names."""
        version, mark = deletion.version or _UNVERSIONED, self._marks.mark
        versions = self._index.find(
            mark("key", version.key), deletion.record, mark("name", deletion.reference)
        )
        series = mark("key", version.series)
        versions = versions or only_measurement(self._index.resources, mark("key", version.key), series)
        former = self._index.find(mark("name", version.former))
        return versions or ([] if former and former[-1].key else former)

    def _withdraw(self, gone: RecordFingerprint, versions: Versions) -> None:
        """Withdraw a resource, unless it is newer than the deletion."""
        newest = versions[-1]
        if not is_deleted_by(gone, newest):
            return
        is_error = gone.stage is Stage.RETRACTED
        final = _bare(
            name=newest.name,
            updated_ms=newest.updated_ms if newest.key else max(newest.updated_ms, gone.sent_ms),
            kind=newest.kind or gone.kind,
            reference=gone.reference if base_in(gone.reference) else newest.reference or gone.reference,
            earlier=newest.record,
            key=newest.key or gone.key,
            group=newest.group or gone.group,
            sent_ms=gone.sent_ms or newest.sent_ms,
            sequence=gone.sequence if gone.sent_ms else newest.sequence,
            stage=Stage.RETRACTED if is_error else min(newest.stage, Stage.FINAL),
            withdrawal=max(gone.withdrawal, newest.withdrawal, Withdrawal.WITHDRAWN),
            replaced_by=gone.replaced_by,
            alias=newest.alias or gone.alias,
        )
        if newest.record in self._added:
            self._found.drop({versions.pop().record})
            if versions:
                self._withdraw(gone, versions)
        elif newest.withdrawal:
            stage = max(final.stage, newest.stage)
            self._observe(final._replace(record=newest.record, earlier=newest.earlier, stage=stage), versions)
            if newest.record and final.withdrawal is not newest.withdrawal:
                self._found.to_erase.append(newest.record)
        else:
            final = final._replace(record=self._new_id(newest.record.hex()))
            self._found.withdrawn.append(final)
            self._found.corrected[final.record] = newest.record
            self._found.history[final.record] = [one for one in versions if one.record]
            self._index.add(final, versions)

    # --- lookups ------------------------------------------------------------------------------------------------------

    def _observe(self, one: RecordFingerprint, versions: Versions | None = None) -> None:
        if not versions or one != versions[-1]:
            self._found.observed.append(one)
            self._index.add(one, versions)

    def _identify(self, versions: Versions) -> None:
        for mark in versions[-1].identifiers:
            self._identified.setdefault(mark, {})[id(versions)] = versions

    def _with_identifier(self, kind: str, token: str) -> list[Versions]:
        mark = self._marks.mark("identifier", f"{kind} {token}")
        return [one for one in self._identified.get(mark, {}).values() if one and not one[-1].withdrawal]

    def _new_id(self, purpose: str) -> bytes:
        return self._marks.mark("record", f"{self._seed.hex()} {purpose}") if self._seed else new_id()


def _bare(**fields: Any) -> RecordFingerprint:
    """Return a fingerprint without content."""
    return RecordFingerprint(b"", b"", b"", b"", 0, b"")._replace(**fields)


def _restated(known: RecordFingerprint, new: RecordFingerprint) -> RecordFingerprint:
    """Return a known version with the later time at which its sender repeated it, which a late version must exceed."""
    return known._replace(
        updated_ms=known.updated_ms if new.key else new.updated_ms,
        key=new.key or known.key,
        group=new.group or known.group,
        series=new.series or known.series,
        source=new.source if new.key and new.source else known.source,
        sent_ms=new.sent_ms,
        sequence=new.sequence,
    )


def _is_retracted(one: RecordFingerprint) -> bool:
    return bool(one.withdrawal) or one.stage is Stage.RETRACTED


def _precedes(position: int, member: _Incoming, replacing: tuple[int, SourceVersion]) -> bool:
    """Return whether a later message of the same file, which carries the same times, replaces a member's group."""
    own, (later, other) = member.version, replacing
    is_tie = (own.sent_ms, own.message_ms) == (other.sent_ms, other.message_ms)
    return is_tie and position < later and own.group not in own.replaces


def _names_its_patient(one: _Incoming) -> bool:
    """Return whether a resource on a source server has a subject. The FHIR endpoint moves its own resources."""
    url = one.new.reference
    return is_address(url) and base_in(url) is None and not {"subject", "patient"}.isdisjoint(one.resource)


def _has_identity(entry: _Incoming) -> bool:
    return bool(entry.new.key) or entry.condition.is_update or _is_lasting(entry.payload)


def _is_lasting(payload: Payload) -> bool:
    return is_address(payload.header.full_url) or len(payload.header.resource_id) >= LASTING_ID_CHARS


def _failed(why: str) -> Refused:
    return Refused("bundle.condition_failed", why)
