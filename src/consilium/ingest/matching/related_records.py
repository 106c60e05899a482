"""Find the few records of a chart with which an HL7 v2 message must be compared.

For example, a corrected potassium result needs the earlier versions of its report, and nothing else. The importer
first compares the message with an empty index, which notes every key that the comparison seeks. It then loads the
records that have those keys, and the records that share a key with them, and compares again until nothing is missing.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from consilium.ingest.matching.arrivals import UNVERSIONED, Arrival, Deletion
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint
from consilium.ingest.matching.moved_copies import is_moved_copy, likeness
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.validation.bundle import Entry

PATIENTS: Final = b"every Patient"
"""The key that all of a chart's Patient records share."""
COMPARISONS_MAX: Final = 4
"""The number of comparisons with related records, after which the importer loads the whole chart."""

RowLoader = Callable[[Collection[bytes], Collection[int]], Mapping[int, Sequence[RecordFingerprint]]]
"""Takes some keys and the positions to skip, and returns the journal's rows that have one of the keys."""


def have_senders_keys(entries: Iterable[Entry], deletions: Iterable[Deletion]) -> bool:
    """Return whether a batch has only changes from HL7 v2 messages, whose keys find all related records."""
    return all(deletion.version for deletion in deletions) and all(
        entry.version
        and entry.version.key
        and (entry.version.group or entry.resource_type != "Observation")
        and not (entry.condition and entry.condition.needs_journal)
        for entry in entries
    )


def keys_of(fingerprint: RecordFingerprint) -> set[bytes]:
    """Return the keys under which a comparison may seek a stored fingerprint."""
    keys = _links_of(fingerprint)
    if is_moved_copy(fingerprint):
        keys.add(likeness(fingerprint))
    if _is_keyless_conversion(fingerprint):
        keys.update((fingerprint.source, fingerprint.successor, fingerprint.essence))
        keys.update(fingerprint.identifiers)
    return keys - {b""}


def sought_keys(
    fingerprinter: Fingerprinter, arrivals: Sequence[Arrival], deletions: Sequence[Deletion]
) -> Iterator[bytes]:
    """Yield the keys of the resources that a batch finds by scanning `RecordIndex.resources`."""
    for arrival in arrivals:
        yield from (*_links_of(arrival.new), arrival.new.source, likeness(arrival.new))
    for deletion in deletions:
        version = deletion.version or UNVERSIONED
        yield from (fingerprinter.mark("key", key) for key in (version.series, version.alias))
        yield fingerprinter.mark("group", version.group)
    for version in (
        *(arrival.version for arrival in arrivals),
        *(deletion.version or UNVERSIONED for deletion in deletions),
    ):
        groups = (
            *version.replaces,
            *version.lists,
            version.parent,
            *(change.group for change in version.statuses),
        )
        yield from (fingerprinter.mark("group", group) for group in groups)


class PartialIndex(RecordIndex):
    """An index of some of a chart's records. `sought` has the keys that a comparison has asked for."""

    def __init__(self, fingerprints: Iterable[RecordFingerprint]) -> None:
        self.sought: set[bytes] = set()
        super().__init__(fingerprints)

    def find(self, *lookup_keys: bytes) -> list[RecordFingerprint]:
        """Look up a resource as `RecordIndex` does, and note the keys."""
        self.sought.update(lookup_keys)
        return super().find(*lookup_keys)

    def seek(self, lookup_keys: Iterable[bytes]) -> None:
        """Note the keys."""
        self.sought.update(lookup_keys)


class RelatedRecords:
    """The fingerprints that one batch has needed so far. Its methods block."""

    def __init__(self, load_rows: RowLoader) -> None:
        self._load_rows = load_rows
        self._searched_keys = {b""}
        self._positions: set[int] = set()
        self._places_by_key: dict[bytes, list[tuple[tuple[int, int], RecordFingerprint]]] = {}
        self._related_by_place: dict[tuple[int, int], RecordFingerprint] = {}

    def compare(
        self, compare_with: Callable[[RecordIndex], DeduplicationResult], deletions: Iterable[Deletion]
    ) -> DeduplicationResult | None:
        """Return the result of a batch's comparison with its related records, or None if it needs the whole chart."""
        for _ in range(COMPARISONS_MAX):
            changes = compare_with(index := self.index())
            if not self.extend(index.sought):
                return changes if self._suffice_for(index, deletions) else None
        return None

    def index(self) -> PartialIndex:
        """Return a new index of the related fingerprints, in the journal's order."""
        return PartialIndex(fingerprint for _, fingerprint in sorted(self._related_by_place.items()))

    def extend(self, sought: Iterable[bytes]) -> bool:
        """Add the fingerprints that these keys lead to, directly or not. Return whether any of them is new."""
        known_count, keys = len(self._related_by_place), set(sought)
        while keys := keys - self._searched_keys:
            self._searched_keys |= keys
            for position, fingerprints in self._load_rows(keys, self._positions).items():
                self._positions.add(position)
                for number, fingerprint in enumerate(fingerprints):
                    for key in keys_of(fingerprint):
                        self._places_by_key.setdefault(key, []).append(((position, number), fingerprint))
            found = dict(pair for key in keys for pair in self._places_by_key.get(key, ()))
            self._related_by_place |= found
            keys = {key for stored in found.values() for key in (stored.record, *_links_of(stored))}
        return len(self._related_by_place) > known_count

    def _suffice_for(self, index: PartialIndex, deletions: Iterable[Deletion]) -> bool:
        """Return False if a comparison has needed something that no key finds.

        That is a record of which only the id is known, or the number of records that share an identifier with a
        conversion that has no sender's key.
        """
        related = self._related_by_place.values()
        record_ids = {*(stored.earlier for stored in related), *(deletion.record for deletion in deletions)}
        return record_ids <= {b"", *(stored.record for stored in related)} and all(
            index.sought.isdisjoint(stored.identifiers) for stored in filter(_is_keyless_conversion, related)
        )


def _links_of(fingerprint: RecordFingerprint) -> set[bytes]:
    """Return the keys that tie a version to its resource, and a resource to those that can replace it."""
    return {
        fingerprint.name,
        fingerprint.earlier,
        fingerprint.key,
        fingerprint.alias,
        fingerprint.series,
        fingerprint.replaced_by,
        fingerprint.group,
        fingerprint.alias_group,
        fingerprint.source if fingerprint.is_original else b"",
        PATIENTS if fingerprint.kind == "Patient" else b"",
    }


def _is_keyless_conversion(fingerprint: RecordFingerprint) -> bool:
    """Return whether a version came from a C-CDA document, or from a message that an earlier release converted."""
    return bool(fingerprint.source) and not fingerprint.key and not fingerprint.is_original
