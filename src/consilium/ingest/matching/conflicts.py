"""Decide whether a converted resource may replace the record that has its key.

It may if both state the same thing, if the record is preliminary, or if the source says that it is a correction.
Otherwise, it becomes a *sibling*: a separate resource under a numbered variant of the key. For example, two final
potassium results with one date and no order number both stay in the chart.

FHIR resources are not checked, because their id is their identity and a PUT replaces them whole.
"""

from __future__ import annotations

import itertools
import uuid
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.ingest.matching.chart_changes import DeduplicationResult, SkippedResult, UnresolvedChange
from consilium.ingest.matching.corrected_details import since_senders_version
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, Stage
from consilium.ingest.matching.ordering import supersedes
from consilium.ingest.matching.record_index import RecordIndex, Versions
from consilium.ingest.matching.retimed_corrections import last_stated
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ingest.validation.statements import ALLERGY, RESULTS, TYPES, Statement, statement_of

COMPARED_MAX: Final = 16
"""The number of a key's latest siblings whose content is compared, which bounds the reads for one resource."""
BOTH_STAY: Final = (
    "The sender used the identity of an earlier record for different content, and did not say that it is a "
    "correction. Both stay in the chart. If one is wrong, ask the sender to retract it."
)
UNCERTAIN_TARGET: Final = (
    "The sender corrected or retracted a record, but did not identify it with certainty. The earlier records stay in "
    "the chart. Ask the sender to retract the wrong one."
)
KEPT_OUT: Final = (
    "The sender used the identity of an erased record for different content, which is not in the chart. Check it in "
    "the sender's system. If it is a new fact, tell the clinician, and ask the sender to send it with its own number."
)


class Placement(NamedTuple):
    """Where an incoming resource belongs.

    Attributes:
        versions: The resource that it continues. If this is empty, it becomes the sibling with the next number.
        also_replaces: Further siblings that it corrects.
        problem: What a reviewer must be told, if anything.
    """

    versions: Versions
    also_replaces: Sequence[Versions] = ()
    problem: str = ""


class Conflicts:
    """Compares incoming statements with a chart. `read` returns a version's content, or None if it is unavailable."""

    def __init__(
        self,
        fingerprinter: Fingerprinter,
        index: RecordIndex,
        read: Callable[[RecordFingerprint], Mapping[str, Any] | None],
    ) -> None:
        self._fingerprinter = fingerprinter
        self._index = index
        self._read = read

    def sibling_key(self, key: bytes, number: int) -> bytes:
        """Return the key of a sibling. The resource that had the key first has the number 1."""
        return key if number == 1 or not key else self._fingerprinter.mark("key", f"{key.hex()} {number}")

    def family(self, versions: Versions, key: bytes, reference: str) -> list[Versions]:
        """Return a resource and its siblings, in the order of their numbers."""
        family = [versions]
        for number in itertools.count(2):
            name = f"{versions[-1].kind}/{sibling_id(reference, number)}"
            if not (
                sibling := self._index.find(
                    self.sibling_key(key, number), self._fingerprinter.mark("name", name)
                )
            ):
                break
            family.append(sibling)
        return family

    def place(
        self, new: RecordFingerprint, statement: Statement, version: SourceVersion, family: Sequence[Versions]
    ) -> Placement:
        """Return the place of an incoming resource whose key belongs to `family`."""
        first = family[0]
        if new.stage is Stage.RETRACTED:
            targets = self.retraction_targets(statement, version, family)
            return Placement(targets[0], targets[1:]) if targets else Placement([], problem=UNCERTAIN_TARGET)
        is_correction = (
            version.is_update
            or new.stage is Stage.CORRECTED
            or (new.kind != ALLERGY and version.group in version.replaces)
        )
        if len(family) == 1 and self._needs_no_content(new, first[-1], version, is_correction=is_correction):
            return Placement(first)
        active = [versions for versions in family if _is_active(versions[-1])]
        if is_correction and new.kind in RESULTS and not version.is_guess:
            return Placement(first, [versions for versions in active if versions is not first])
        if is_correction and new.kind in RESULTS:
            corrected = [versions for versions in active if versions[-1].essence == new.essence] or active
            return (
                Placement([], problem=UNCERTAIN_TARGET)
                if len(corrected) > 1
                else Placement((corrected or family)[0])
            )
        if matches := self._matches(new, statement, self._with_list_members(family, version)):
            return Placement(matches[0])
        if is_correction and not version.is_guess and len(active) == 1:
            return Placement(active[0])
        if not active or _is_outdated(new, version, first):
            return Placement(first)
        # The key of a final result may also have a preliminary sibling.
        preliminaries = [versions for versions in active if versions[-1].stage is Stage.PRELIMINARY]
        return Placement(preliminaries[0]) if preliminaries else Placement([], problem=BOTH_STAY)

    def retraction_targets(
        self, statement: Statement, version: SourceVersion, family: Sequence[Versions]
    ) -> list[Versions]:
        """Return the members of a family that a retraction means, or nothing if that is uncertain."""
        is_named = is_matched_by_name(family[0][-1], version)
        if len(family) == 1 and not (is_named and version.is_guess):
            return list(family)
        matches = [
            versions
            for versions in self._with_list_members(family, version)
            if (stored := self._statement(versions)) is None or not stored.conflicts_with(statement)
        ]
        # An erased entry conflicts with nothing, but a match by name is better.
        if is_named and statement.name:
            matches = [
                versions
                for versions in matches
                if (self._statement(versions) or Statement()).name == statement.name
            ] or matches
        if len(active := [versions for versions in matches if _is_active(versions[-1])]) <= 1 and matches:
            return active or matches[:1]
        return [] if version.is_guess or is_named else list(family)

    def _needs_no_content(
        self,
        new: RecordFingerprint,
        newest: RecordFingerprint,
        version: SourceVersion,
        *,
        is_correction: bool,
    ) -> bool:
        if newest.stage is Stage.PRELIMINARY or new.essence == newest.essence:
            return True
        if is_matched_by_name(new, version) and version.is_guess:
            return False
        return is_correction or not _is_active(newest)

    def _with_list_members(self, family: Sequence[Versions], version: SourceVersion) -> list[Versions]:
        """Add the other entries of a resource's list, because a list may repeat a code in a different order."""
        newest, members = last_stated(family[0]) or family[0][-1], list(family[-COMPARED_MAX:])
        if is_matched_by_name(newest, version) and newest.group:
            members += [
                versions
                for versions in self._index.resources
                if versions
                and versions[-1].group == newest.group
                and versions[-1].codes & newest.codes
                and not versions[-1].marks
                and all(versions is not member for member in members)
            ][-COMPARED_MAX:]
        return members

    def _matches(
        self, new: RecordFingerprint, statement: Statement, members: Sequence[Versions]
    ) -> list[Versions]:
        """Return the members that `new` may replace without the loss of a fact, the best one first."""
        same_content = [
            versions
            for versions in members
            if new.essence in (versions[-1].essence, since_senders_version(new, versions)[0].essence)
        ]
        if same_content:
            return same_content
        compatible, unknown = [], []
        for versions in members:
            stored = self._statement(versions)
            if stored is None or (len(members) == 1 and new.source and new.source == versions[-1].source):
                unknown.append(versions)  # An improved converter may read the same original differently.
            elif not stored.conflicts_with(statement) and (
                new.kind != "Observation" or statement.name or not stored.name
            ):
                compatible.append(versions)
        return compatible or (unknown if len(members) == 1 else [])

    def _statement(self, versions: Versions) -> Statement | None:
        stated = next((version for version in reversed(versions) if version.content and version.record), None)
        resource = None if stated is None else self._read(stated)
        return None if resource is None else statement_of(resource)


def is_matched_by_name(entry: RecordFingerprint, version: SourceVersion) -> bool:
    """Return whether a list entry's position means nothing, because its message does not replace the whole list."""
    return entry.kind == ALLERGY or (entry.kind == "Condition" and version.is_guess)


def report_kept_out(changes: DeduplicationResult, record_ids: Collection[bytes]) -> None:
    """Add a notice for each new version of an erased record that may be a different fact."""
    for payload, new in zip(changes.payloads, changes.fingerprints, strict=True):
        if new.record not in record_ids or not new.essence or new.kind not in TYPES:
            continue
        if all(version.essence != new.essence for version in changes.history.get(new.record, ())):
            erased_id = changes.corrected[new.record]
            label = f"{new.kind} {erased_id.hex()}"
            changes.unresolved.append(UnresolvedChange(erased_id + new.essence, label, KEPT_OUT))
            if new.kind in RESULTS:
                changes.skipped_results.append(SkippedResult(bytes(payload.raw), essence=new.essence))


def sibling_id(reference: str, number: int) -> str:
    """Return the FHIR id of a sibling of the resource with this reference."""
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{reference} {number}"))


def _is_active(version: RecordFingerprint) -> bool:
    return not version.withdrawal and version.stage is not Stage.RETRACTED


def _is_outdated(new: RecordFingerprint, version: SourceVersion, versions: Versions) -> bool:
    """Return whether a resource arrives after the version that was meant to replace it."""
    if supersedes(new, versions):
        return False
    if new.kind not in RESULTS or not new.key:
        return not version.is_guess
    return new.stage is Stage.PRELIMINARY or any(
        stored.stage >= Stage.CORRECTED and stored.sent_at >= new.sent_at for stored in versions
    )
