"""Follow an allergy or a diagnosis that moves within its sender's list.

An entry without a number has a key made of its code and its position among the entries with that code. If a sender
codes everything unusual as 99999, then "Latex" has another key in the list "Penicillin, Latex" than it had alone. The
hash of its name still finds it, even if the patient has erased its content.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from consilium.ingest.matching.conflicts import Placement
from consilium.ingest.matching.corrected_details import since_senders_version
from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage
from consilium.ingest.matching.record_index import RecordIndex, Versions


class ListEntries:
    """Places the list entries of one batch. `read` returns a version's content, or None if it is unavailable."""

    def __init__(
        self, index: RecordIndex, read: Callable[[RecordFingerprint], Mapping[str, Any] | None]
    ) -> None:
        self._index = index
        self._read = read
        self._taken_keys: dict[tuple[object, ...], dict[bytes, bytes]] = {}
        """For each message and code, this maps the key of a resource to the key of the entry that continues it."""

    def place(self, new: RecordFingerprint, versions: Versions) -> Placement | None:
        """Return the place of an entry that must not continue `versions`, which have its key, or else None."""
        if not _is_entry(new):
            return None
        neighbours = self._taken_keys.get(_message_and_code(new), {})
        taken_keys = {key for key, entry_key in neighbours.items() if entry_key != new.key}
        stated = _stated(new, versions)
        is_taken = bool(versions) and versions[-1].key in taken_keys
        is_settled = (not is_taken and _is_same(new, stated)) if stated else not taken_keys
        if is_settled:
            return None
        matches = [
            (member, stored)
            for member in self._index.resources
            if member and member[-1].group == new.group and member[-1].key not in taken_keys
            if (stored := _stated(new, member)) and not stored.marks and stored.codes & new.codes
            if _is_same(new, stored)
        ]
        if matches:
            return Placement(max(matches, key=lambda match: match[1].essence == new.essence)[0])
        if is_taken or (stated and stated.concept_names and self._read(stated) is None):
            return Placement([])
        return None

    def note(self, new: RecordFingerprint, placed_key: bytes) -> None:
        """Remember the resource that an entry continues, so that no other entry of its message replaces it."""
        if _is_entry(new):
            self._taken_keys.setdefault(_message_and_code(new), {})[placed_key] = new.key


def _is_entry(new: RecordFingerprint) -> bool:
    return bool(new.concept_names and new.group) and not new.marks and new.stage is not Stage.RETRACTED


def _message_and_code(new: RecordFingerprint) -> tuple[object, ...]:
    return new.source, new.sent_at, new.group, new.first_code


def _stated(new: RecordFingerprint, versions: Versions) -> RecordFingerprint | None:
    """Return what the sender last stated about a resource, before any withdrawal or manual correction."""
    recorded = [version for version in versions if version.record and version.content]
    return since_senders_version(new, recorded)[0] if recorded else None


def _is_same(new: RecordFingerprint, stored: RecordFingerprint) -> bool:
    return new.essence == stored.essence or new.shares_concept_name(stored)
