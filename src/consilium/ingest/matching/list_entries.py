"""Follow an allergy or a diagnosis that moves within its sender's list.

An entry without a number has a key made of its code and its position among the entries with that code. If a sender
codes everything unusual as 99999, then "Latex" has another key in the list "Penicillin, Latex" than it had alone. The
hash of its name still finds it, even if the patient has erased its content.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from consilium.ingest.matching.arrivals import Arrival
from consilium.ingest.matching.chart_editor import ChartEditor
from consilium.ingest.matching.conflicts import Placement, is_matched_by_name
from consilium.ingest.matching.corrected_details import since_senders_version
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, Stage
from consilium.ingest.matching.record_index import RecordIndex, Versions
from consilium.ingest.matching.retimed_corrections import last_stated
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ingest.validation.statements import ALLERGY, LISTED_TYPES, statement_of


class _Member(NamedTuple):
    """A resource of a list, and what its sender last stated about it."""

    versions: Versions
    stated: RecordFingerprint


class ListEntries:
    """Places the list entries of one batch."""

    def __init__(self, fingerprinter: Fingerprinter, index: RecordIndex, editor: ChartEditor) -> None:
        self._fingerprinter = fingerprinter
        self._index = index
        self._editor = editor
        self._resources_by_group: dict[bytes, list[Versions]] = {}
        self._indexed_count = 0
        self._neighbours: dict[tuple[object, ...], list[RecordFingerprint]] = {}
        """The entries of each message that share a code."""
        self._taken_keys: dict[tuple[object, ...], dict[bytes, bytes]] = {}
        """For each message and code, this maps the key of a resource to the key of the entry that continues it."""
        self._listed_keys: set[tuple[tuple[int, int], bytes]] = set()
        """A message's times, and the key of a resource that it lists."""

    def expect(self, incoming: Iterable[RecordFingerprint]) -> None:
        """Note a batch's resources before any of them is placed."""
        for new in filter(_is_entry, incoming):
            self._neighbours.setdefault(_message_and_code(new), []).append(new)

    def place(self, arrival: Arrival, versions: Versions) -> Placement | None:
        """Return the place of an entry whose key belongs to `versions`, or None if its list does not decide that."""
        if not _is_entry(new := arrival.new):
            return None
        taken_keys = {
            key
            for key, entry_key in self._taken_keys.get(_message_and_code(new), {}).items()
            if entry_key != new.key
        }
        is_taken = bool(versions) and versions[-1].key in taken_keys
        stated = _stated(new, versions)
        if stated and stated.essence == new.essence and not is_taken:
            return Placement(versions)
        members = self._members(new)
        # A whole list of diagnoses replaces all of its entries, so their positions matter only if one is erased.
        if not is_matched_by_name(new, arrival.version) and not any(
            self.is_erased(member.versions) for member in members
        ):
            return None
        matches = [member for member in members if self._is_about(member, arrival)]
        if free_matches := [member for member in matches if member.versions[-1].key not in taken_keys]:
            best_match = max(
                free_matches,
                key=lambda member: (member.stated.essence == new.essence, member.versions is versions),
            )
            return Placement(best_match.versions)
        if erased := [member for member in matches if self.is_erased(member.versions)]:
            return Placement(erased[0].versions)
        if is_taken or (stated and self.is_erased(versions) and self._differs(arrival, stated, members)):
            return Placement([])
        if versions and matches and all(member.stated.essence != new.essence for member in matches):
            return Placement([])  # The list has this name twice, such as with two reactions.
        return None

    def note(self, new: RecordFingerprint, placed_key: bytes) -> None:
        """Remember the resource that an entry continues, so that no other entry of its message replaces it."""
        if _is_entry(new):
            self._taken_keys.setdefault(_message_and_code(new), {})[placed_key] = new.key
            self._listed_keys.add((new.sent_at, placed_key))

    def deleted_diagnoses(self, deletion: SourceVersion, versions: Versions) -> list[Versions] | None:
        """Return what a deletion at the position of `versions` means, or None if that position decides it."""
        stated = last_stated(versions)
        if stated is None or stated.kind != "Condition" or not stated.group or stated.marks:
            return None
        members = self._members(stated)
        if not any(self.is_erased(member.versions) for member in members):
            return None
        if not deletion.key:  # The list has become shorter.
            sent_at = deletion.sent_ms, deletion.message_ms
            return [] if (sent_at, versions[-1].key) in self._listed_keys else [versions]
        if deletion.group not in deletion.replaces:
            return None
        deleted_entry = stated._replace(concept_names=self._fingerprinter.concept_names(deletion.statement))
        # The message also replaces the list, which withdraws a diagnosis that has no match here.
        return [
            member.versions
            for member in members
            if deleted_entry.shares_concept_name(member.stated)
            and id(member.versions) not in self._editor.batch_resources
        ]

    def _members(self, new: RecordFingerprint) -> list[_Member]:
        """Return the resources of an entry's list that have its code and no number."""
        for versions in filter(None, self._index.resources[self._indexed_count :]):
            if versions[-1].kind in LISTED_TYPES:
                self._resources_by_group.setdefault(versions[-1].group, []).append(versions)
        self._indexed_count = len(self._index.resources)
        return [
            _Member(versions, stated)
            for versions in self._resources_by_group.get(new.group, ())
            if (stated := _stated(new, versions)) and not stated.marks and stated.codes & new.codes
        ]

    def _is_about(self, member: _Member, arrival: Arrival) -> bool:
        """Return whether a resource is about the same allergen or diagnosis as an entry."""
        new, stated = arrival.new, member.stated
        if new.essence == stated.essence:
            return True
        # Staff may have corrected the allergen, and an earlier release kept no hash of its name.
        newest = last_stated(member.versions) or stated
        if (newest is not stated or not stated.concept_names) and (resource := self._editor.resource(newest)):
            return bool({*statement_of(resource).names} & {*statement_of(arrival.resource).names} - {""})
        return new.shares_concept_name(stated)

    def is_erased(self, versions: Versions) -> bool:
        """Return whether a resource had no readable content before this batch."""
        stored = last_stated(
            [
                version
                for version in versions
                if version.record and version.record not in self._editor.added_ids
            ]
        )
        return stored is not None and self._editor.content(stored) is None

    def _differs(self, arrival: Arrival, erased: RecordFingerprint, members: list[_Member]) -> bool:
        """Return whether an entry is another fact than the erased one, and not just a new wording of it."""
        neighbours = self._neighbours.get(_message_and_code(arrival.new), [])
        if any(_is_same(neighbour, erased) for neighbour in neighbours):
            return True
        has_several_meanings = any(
            len({entry.concept_names for entry in entries} - {b""}) > 1
            for entries in (neighbours, [member.stated for member in members])
        )
        return bool(erased.concept_names) and (
            has_several_meanings or statement_of(arrival.resource).has_catch_all_code
        )


def _is_entry(new: RecordFingerprint) -> bool:
    is_deleted_allergy = new.kind == ALLERGY and new.stage is Stage.RETRACTED
    return bool(new.concept_names and new.group) and not new.marks and not is_deleted_allergy


def _message_and_code(new: RecordFingerprint) -> tuple[object, ...]:
    return new.source, new.sent_at, new.group, new.first_code


def _stated(new: RecordFingerprint, versions: Versions) -> RecordFingerprint | None:
    """Return what the sender last stated about a resource, before any withdrawal or manual correction."""
    recorded = [version for version in versions if version.record and version.content]
    return since_senders_version(new, recorded)[0] if recorded else None


def _is_same(new: RecordFingerprint, stored: RecordFingerprint) -> bool:
    return new.essence == stored.essence or new.shares_concept_name(stored)
