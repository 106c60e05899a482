"""Pair converted resources with earlier conversions of the same facts, although they have no common name.

A converter derives ids from the whole document, so a new export of a chart has new ids. A better converter also gives
other resources for the same document. Each earlier record is paired at most once, by the strongest evidence first.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Final

from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.record_index import Versions

GROUPED_KINDS: Final = ("Observation", "DiagnosticReport")
"""The resource types that converters group differently."""

Evidence = Callable[[RecordFingerprint], Iterable[Hashable]]
Condition = Callable[[RecordFingerprint, RecordFingerprint], bool]


def pair_conversions(
    new: Mapping[int, RecordFingerprint], resources: Sequence[Versions]
) -> dict[int, tuple[Versions, RecordFingerprint]]:
    """Return, by the position of each paired new fingerprint, the earlier resource and its matching version."""
    earlier = [
        (versions, one)
        for versions in resources
        if not versions[-1].key
        for one in reversed(versions)
        if one.source and not one.is_original
    ]
    # If several documents gave the same entry a record, the newest one continues.
    earlier.sort(key=lambda pair: -pair[1].updated_ms if pair[1].successor else 0)
    if not earlier:
        return {}
    # Some systems give many entries the same identifier, which then identifies nothing.
    uses = Counter(mark for one in new.values() for mark in one.identifiers)
    earlier_uses = Counter(mark for versions in resources for mark in versions[-1].identifiers)

    def unique(one: RecordFingerprint) -> list[bytes]:
        return [mark for mark in one.identifiers[::2] if uses[mark] == 1 == earlier_uses[mark]]

    def coded(one: RecordFingerprint) -> list[Hashable]:
        return [(one.source, one.kind, code) for code in sorted(one.codes)]

    rules: list[tuple[Evidence, Condition | None]] = [
        (lambda one: [(one.source, one.kind, one.successor or one.name)], None),
        (lambda one: [(one.kind, one.successor or one.name)], None),
        (lambda one: [(one.source, one.essence)], None),
        (lambda one: [(one.source, mark) for mark in unique(one)], None),
        (coded, overlap),
        (coded, None),
        (lambda one: [(one.source, mark) for mark in one.identifiers[::2]], _resembles),
        (lambda one: [one.essence], None),
        (unique, _resembles),
        (lambda one: [(one.source, one.kind)], _resembles),
    ]
    pairs: dict[int, tuple[Versions, RecordFingerprint]] = {}
    taken: set[int] = set()
    for evidence, condition in rules:
        candidates: dict[Hashable, deque[tuple[Versions, RecordFingerprint]]] = {}
        for versions, old in earlier:
            for value in () if id(versions) in taken else evidence(old):
                candidates.setdefault(value, deque()).append((versions, old))
        for position, one in new.items():
            for waiting in (candidates.get(value) for value in evidence(one)):
                while waiting and id(waiting[0][0]) in taken:
                    waiting.popleft()
                if waiting and position not in pairs:
                    free = (pair for pair in waiting if id(pair[0]) not in taken)
                    found = next(
                        (pair for pair in free if condition is None or condition(one, pair[1])), None
                    )
                    if found is not None:
                        pairs[position] = found
                        taken.add(id(found[0]))
    return pairs


def obsolete_conversions(new: Sequence[RecordFingerprint], resources: Sequence[Versions]) -> list[Versions]:
    """Return the earlier conversions of the originals that are converted again. Unpaired ones must be withdrawn.

    Converters group measurements and text differently, so those are always included. Other records are included only if
    the new conversion has their type, so that an allergy never goes because a converter cannot read it. A record is
    also included if its successor arrives, from a document that is not older.
    """
    kinds = {(one.source, one.kind) for one in new if one.source and not one.is_original}
    kinds |= {(source, kind) for source, _ in kinds for kind in GROUPED_KINDS}
    arriving = {one.name: one.updated_ms for one in new}
    return [
        versions
        for versions in (resources if kinds else ())
        if versions
        and not (newest := versions[-1]).key
        and not newest.is_original
        and newest.kind != "Patient"
        if (newest.source, newest.kind) in kinds
        or (newest.successor in arriving and not 0 < arriving[newest.successor] < newest.updated_ms)
    ]


def overlap(one: RecordFingerprint, other: RecordFingerprint) -> bool:
    """Return whether two resources may be about the same time."""
    bounds = ((one.period[0], other.period[1]), (other.period[0], one.period[1]))
    return all(start is None or end is None or start < end for start, end in bounds)


def _resembles(new: RecordFingerprint, old: RecordFingerprint) -> bool:
    """Return whether neither the code nor the time contradicts a pairing. An earlier converter may have lost both."""
    is_same_code = not old.concept or bool(old.codes & new.codes)
    return is_same_code and (new.source == old.source or overlap(new, old))
