"""Compare a chart with the replay of its originals, and list the records that a repair must write.

A repair changes a resource only if its current version was converted from one of the replayed originals. It therefore
leaves alone whatever a person or a FHIR client has corrected since, and whatever has been erased or entered in error.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal, NamedTuple

import msgspec

from consilium.client.operations.records.records import Payload
from consilium.client.session import new_id
from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir import values
from consilium.formats.us_core.vital_signs import PANEL
from consilium.ingest.consent.choices import is_denial
from consilium.ingest.matching.blood_pressures import PressureCodes
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.conversions import GROUPED_KINDS, pair_conversions
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    RecordFingerprint,
    Stage,
    Withdrawal,
    parse,
    without_names,
)
from consilium.ingest.matching.reconciliation import OwnRecord
from consilium.ingest.matching.record_index import RecordIndex, Versions, last_record
from consilium.ingest.matching.relinking import relinked, renamed
from consilium.ingest.matching.retimed_corrections import last_stated
from consilium.ingest.readers.reference_names import references_in
from consilium.ingest.repair.replay import Replay
from consilium.ingest.validation.partial_updates import DEATH, completed
from consilium.ingest.validation.source_versions import SUPERSEDED
from consilium.ingest.validation.statements import ALLERGY, LISTED_TYPES, names_no_allergen, statement_of

Action = Literal["add", "correct", "restore", "withdraw"]
_CONCEPTS: Final = ("code", "medicationCodeableConcept", "vaccineCode", "type")


class Difference(NamedTuple):
    """One change of a repair. `record` is the record that it replaces, and `elements` has each changed element's old
    and new value.
    """

    action: Action
    kind: str
    name: str
    record: bytes
    elements: Mapping[str, tuple[Any, Any]]

    @property
    def is_opt_out(self) -> bool:
        """Whether the change adds a Consent that denies access."""
        new_elements = {name: new_value for name, (_, new_value) in self.elements.items()}
        return is_denial({"resourceType": self.kind, **new_elements})


@dataclass(slots=True)
class RepairPlan:
    """The repair of one chart.

    Attributes:
        originals: The number of originals that were converted again.
        unreadable: The originals that could not be read or converted, with their error codes.
        without_original: The number of current records that no replayed original accounts for.
        protected: The number of converted resources that were not written, because of a later correction or an erasure.
    """

    patient: bytes
    originals: int = 0
    unreadable: list[tuple[bytes, str]] = field(default_factory=list)
    without_original: int = 0
    protected: int = 0
    differences: list[Difference] = field(default_factory=list)
    changes: DeduplicationResult = field(default_factory=DeduplicationResult)

    def sensitive_records(self) -> list[tuple[RecordFingerprint, tuple[int, ...]]]:
        """Return the new records that are outside the general category, with their categories."""
        return [
            (fingerprint, payload.classes)
            for payload, fingerprint in zip(self.changes.payloads, self.changes.fingerprints, strict=True)
            if payload.classes != (GENERAL,)
        ]


class RepairPlanner:
    """Compares one chart with its replay. This is CPU-heavy and does no I/O.

    `stored` has the current records that were converted from the replayed originals.
    """

    def __init__(
        self,
        fingerprinter: Fingerprinter,
        index: RecordIndex,
        replay: Replay,
        stored: Mapping[bytes, OwnRecord],
        erased_ids: Collection[bytes],
    ) -> None:
        self._fingerprinter, self._index, self._replay, self._stored = fingerprinter, index, replay, stored
        self._erased_ids = erased_ids
        self._resources = [
            versions for versions in index.resources if versions and not _is_original(versions)
        ]
        self._sources = {source for source, _ in replay.converted_types}
        self._new_names: dict[str, str] = {}
        self._pressures = PressureCodes(fingerprinter)
        self._uncertain_entries = {
            (version.group, version.first_code)
            for versions in self._resources
            if (newest := last_record(versions))
            and (
                newest.record in erased_ids
                or (newest.kind == "Condition" and newest.stage is Stage.RETRACTED)
            )
            for version in versions
            if version.kind in LISTED_TYPES and version.group and version.content and not version.marks
        }
        """The lists and codes whose entries may have other keys in the replay, such as after an erasure."""
        self._has_unknown_erasure = any(
            not any(version.kind for version in index.find(record_id)) for record_id in erased_ids
        )

    def fill(self, plan: RepairPlan) -> None:
        """Add the differences to `plan`."""
        expected = [
            versions[-1]
            for versions in self._replay.index.resources
            if versions and versions[-1].record in self._replay.payloads and not versions[-1].is_original
        ]
        matches = self._match(expected)
        self._note_moved_entries(expected, matches)
        restored_ids = {
            id(versions) for at, versions in matches.items() if self._was_omitted(expected[at], versions)
        }
        settled_resources = [
            versions
            for versions in self._resources
            if versions[-1].record not in self._stored and id(versions) not in restored_ids
        ]
        blocked_references = {
            fingerprint.reference
            for position, fingerprint in enumerate(expected)
            if (position not in matches and self._may_repeat(fingerprint, settled_resources))
            or (fingerprint.group, fingerprint.first_code) in self._uncertain_entries
        }
        # A stored half stays as it is if its partner has been corrected or erased, because the panel would undo that.
        settled_times = {
            (version.source, version.period)
            for versions in settled_resources
            for version in versions
            if self._pressures.of(version) not in ("", PANEL) and not self._was_joined(versions)
        }
        blocked_panels = [
            fingerprint
            for position, fingerprint in enumerate(expected)
            if self._pressures.of(fingerprint) == PANEL
            and self._pressures.of(last_stated(matches.get(position, []))) != PANEL
            and (
                (fingerprint.source, fingerprint.period) in settled_times
                or fingerprint.reference in blocked_references
                or self._has_unknown_erasure
            )
        ]
        blocked_references |= {panel.reference for panel in blocked_panels}
        separate_times = {(panel.source, panel.period) for panel in blocked_panels}
        for position, fingerprint in enumerate(expected):
            versions, raw = matches.get(position), self._replay.payloads[fingerprint.record].raw
            is_blocked = not blocked_references.isdisjoint((fingerprint.reference, *references_in(raw)))
            if is_blocked:
                plan.protected += 1
                self._keep_name(fingerprint, versions or [])
            elif versions is not None:
                self._compare(plan, fingerprint, versions)
            elif fingerprint.kind != "Patient" and fingerprint.stage is not Stage.RETRACTED:
                self._write(plan, "add", fingerprint, self._replay.payloads[fingerprint.record], [])
        matched_ids = set(map(id, matches.values()))
        for versions in self._resources:
            newest = versions[-1]
            if id(versions) in matched_ids or newest.withdrawal or newest.record in self._erased_ids:
                continue
            if newest.record not in self._stored:
                plan.without_original += 1
            elif self._pressures.of(newest) and (newest.source, newest.period) in separate_times:
                continue
            elif self._is_obsolete(newest):
                self._withdraw(plan, versions)
        plan.changes.payloads = [relinked(payload, self._new_names) for payload in plan.changes.payloads]

    def complete_document(
        self, plan: RepairPlan, version: RecordFingerprint, own_record: OwnRecord, elements: Mapping[str, Any]
    ) -> None:
        """Add a version of a document that also has these elements. It keeps its other bytes and its categories."""
        raw = msgspec.json.encode(
            {**msgspec.json.decode(own_record.raw, type=dict[str, msgspec.Raw]), **elements}
        )
        content_hash = self._fingerprinter.of(b"", own_record.header, parse(raw)).content
        fingerprint = version._replace(record=new_id(), earlier=version.record, content=content_hash)
        plan.changes.payloads.append(Payload(raw, own_record.header, (GENERAL,), fingerprint.record))
        plan.changes.fingerprints.append(fingerprint)
        plan.changes.completed.add(fingerprint.record)
        self._link(plan, fingerprint, self._index.find(version.record))
        changed_elements = {name: (None, value) for name, value in elements.items()}
        name = _name({**own_record.resource, **elements})
        plan.differences.append(Difference("correct", version.kind, name, version.record, changed_elements))

    def _was_joined(self, versions: Versions) -> bool:
        """Return whether a half has left the chart only because a panel or a later message took its place."""
        is_erased = any(version.record in self._erased_ids for version in versions)
        return bool(versions[-1].withdrawal) and not (is_erased or _is_in_error(versions))

    def _match(self, expected: list[RecordFingerprint]) -> dict[int, Versions]:
        """Find the chart's counterpart of each replayed resource: by its key or name, or else by its original."""
        matches: dict[int, Versions] = {}
        matched_ids: set[int] = set()
        for position, fingerprint in enumerate(expected):
            versions = self._index.find(fingerprint.key, fingerprint.name)
            if versions and id(versions) not in matched_ids:
                matches[position] = versions
                matched_ids.add(id(versions))
        # A converter may derive another key today, so the keys of the remaining records do not count.
        candidates = [
            [version._replace(key=b"") for version in versions]
            for versions in self._resources
            if id(versions) not in matched_ids and not self._replay.index.find(versions[-1].key)
        ]
        unmatched = {position: new for position, new in enumerate(expected) if position not in matches}
        for position, (_, version) in pair_conversions(unmatched, candidates).items():
            matches[position] = self._index.find(version.record)
        return matches

    def _note_moved_entries(self, expected: list[RecordFingerprint], matches: Mapping[int, Versions]) -> None:
        """Protect a list's entries that share a code, if the chart has the replay's entries under other keys."""
        stored_names, replayed_names, moved_entries = defaultdict(set), defaultdict(set), set()
        for *_, newest in self._resources:
            if newest.kind in LISTED_TYPES and newest.record in self._stored:
                stored = statement_of(self._stored[newest.record].resource)
                stored_names[newest.group, newest.first_code].add(stored.name)
        for position, new in enumerate(expected):
            if new.kind in LISTED_TYPES and new.group and not new.marks:
                replayed = statement_of(parse(self._replay.payloads[new.record].raw))
                replayed_names[new.group, new.first_code].add(replayed.name)
                own_record = self._stored.get(matches[position][-1].record) if position in matches else None
                if own_record is not None and statement_of(own_record.resource).conflicts_with(replayed):
                    moved_entries.add((new.group, new.first_code))
        self._uncertain_entries |= {
            entry for entry in moved_entries if stored_names[entry] == replayed_names[entry]
        }

    def _compare(self, plan: RepairPlan, fingerprint: RecordFingerprint, versions: Versions) -> None:
        payload, newest = self._replay.payloads[fingerprint.record], versions[-1]
        own_record = self._stored.get(newest.record)
        if own_record is not None and fingerprint.kind == "Patient":
            payload = replace(payload, raw=completed(payload.raw, own_record.raw, [DEATH]))
        if own_record is not None and _differences(own_record.resource, parse(payload.raw)):
            self._write(plan, "correct", fingerprint, payload, versions)
        elif own_record is None and self._was_omitted(fingerprint, versions):
            self._write(plan, "restore", fingerprint, payload, versions)
        else:
            plan.protected += own_record is None
            self._keep_name(fingerprint, versions)

    def _keep_name(self, fingerprint: RecordFingerprint, versions: Versions) -> None:
        """Make the new records refer to a resource that stays as it is by its name in the chart."""
        if (stated := last_stated(versions)) is not None and stated.reference and fingerprint.reference:
            self._new_names[fingerprint.reference] = stated.reference

    def _was_omitted(self, fingerprint: RecordFingerprint, versions: Versions) -> bool:
        """Return whether a resource was withdrawn only because a replayed message omitted this allergy or
        replaced this document.
        """
        newest, stated = versions[-1], last_stated(versions)
        is_superseded = (
            fingerprint.kind == "DocumentReference"
            and parse(self._replay.payloads[fingerprint.record].raw)["status"] == SUPERSEDED
        )
        return (
            (fingerprint.kind == ALLERGY or is_superseded)
            and newest.withdrawal is Withdrawal.WITHDRAWN
            and stated is not None
            and stated.source in self._sources
            and newest.sent_at in self._replay.message_times
            and newest.reference == stated.reference
            and not any(version.record in self._erased_ids for version in versions)
            and not _is_in_error(versions)
        )

    def _may_repeat(self, new: RecordFingerprint, settled_resources: Sequence[Versions]) -> bool:
        """Return whether a new resource may hold content that was erased, retracted or corrected since its import."""
        kinds = GROUPED_KINDS if new.kind in GROUPED_KINDS else (new.kind,)
        for versions in settled_resources:
            is_removed = _is_in_error(versions) or any(
                version.record in self._erased_ids for version in versions
            )
            for old in (version for version in versions if version.content and version.kind in kinds):
                is_similar = not old.codes or bool(old.codes & new.codes)
                if (
                    (old.source == new.source or is_similar)
                    if is_removed
                    else (old.source == new.source and is_similar)
                ):
                    return True
        return self._has_unknown_erasure

    def _is_obsolete(self, version: RecordFingerprint) -> bool:
        """Return whether a record without a counterpart is wrong. It is not if the converter can no longer read it."""
        if version.kind == "Patient" or version.stage is Stage.RETRACTED:
            return False
        if (version.group, version.first_code) in self._uncertain_entries:
            return False
        if self._replay.index.find(version.key, version.name, version.successor):
            return True  # The replay has withdrawn it, or has a resource that replaces it.
        if version.kind == ALLERGY:
            return names_no_allergen(self._stored[version.record].resource)
        kinds = GROUPED_KINDS if version.kind in GROUPED_KINDS else (version.kind,)
        return any((version.source, kind) in self._replay.converted_types for kind in kinds)

    def _write(
        self,
        plan: RepairPlan,
        action: Action,
        fingerprint: RecordFingerprint,
        payload: Payload,
        versions: Versions,
    ) -> None:
        record_id, previous = new_id(), last_record(versions)
        own_record = None if previous is None else self._stored.get(previous.record)
        new_resource = parse(payload.raw)
        if (stated := last_stated(versions)) is not None and stated.reference and "id" not in new_resource:
            # Other records refer to the resource by its earlier name.
            is_relative = ":" not in stated.reference
            resource_id = stated.reference.rpartition("/")[2] if is_relative else ""
            payload = renamed(payload, resource_id, "" if is_relative else stated.reference)
            self._new_names[fingerprint.reference] = stated.reference
            name = stated.name if is_relative else fingerprint.name
            fingerprint = fingerprint._replace(
                name=name, reference=stated.reference, updated_ms=stated.updated_ms
            )
        fingerprint = self._fingerprinter.rewritten(fingerprint, payload.header, payload.raw)._replace(
            record=record_id, earlier=b"" if previous is None else previous.record
        )
        plan.changes.payloads.append(replace(payload, record=record_id))
        plan.changes.fingerprints.append(fingerprint)
        plan.changes.completed.add(record_id)  # A repair never lowers a category.
        self._link(plan, fingerprint, versions)
        elements = _differences({} if own_record is None else own_record.resource, new_resource)
        plan.differences.append(
            Difference(action, fingerprint.kind, _name(new_resource), fingerprint.earlier, elements)
        )

    def _withdraw(self, plan: RepairPlan, versions: Versions) -> None:
        newest = versions[-1]
        withdrawal = RecordFingerprint(
            new_id(), newest.name, b"", b"", newest.updated_ms, b"", newest.kind
        )._replace(
            reference=newest.reference,
            earlier=newest.record,
            key=newest.key,
            group=newest.group,
            sent_ms=newest.sent_ms,
            sequence=newest.sequence,
            withdrawal=Withdrawal.WITHDRAWN,
        )
        plan.changes.withdrawn.append(withdrawal)
        self._link(plan, withdrawal, versions)
        resource = self._stored[newest.record].resource
        plan.differences.append(
            Difference("withdraw", newest.kind, _name(resource), newest.record, _differences(resource, {}))
        )

    def _link(self, plan: RepairPlan, fingerprint: RecordFingerprint, versions: Versions) -> None:
        if fingerprint.earlier:
            plan.changes.corrected[fingerprint.record] = fingerprint.earlier
            plan.changes.history[fingerprint.record] = [version for version in versions if version.record]


def _is_original(versions: Versions) -> bool:
    return any(version.is_original for version in versions)


def _is_in_error(versions: Versions) -> bool:
    return versions[-1].withdrawal is Withdrawal.ERASED or versions[-1].stage is Stage.RETRACTED


def _differences(old: Mapping[str, Any], new: Mapping[str, Any]) -> dict[str, tuple[Any, Any]]:
    """Return the elements that differ, apart from ids, references and the time of receipt."""
    old, new = (dict(_elements(resource)) for resource in (old, new))
    return {name: (old.get(name), new.get(name)) for name in {**old, **new} if old.get(name) != new.get(name)}


def _elements(resource: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    for name, value in without_names(dict(resource)).items():
        content = value.get("security") if name == "meta" else value
        if name != "resourceType" and content not in (None, {}):
            yield name, content


def _name(resource: Mapping[str, Any]) -> str:
    concepts = (concept for name in _CONCEPTS for concept in values.parts(resource.get(name)))
    return next((concept["text"] for concept in concepts if isinstance(concept.get("text"), str)), "")
