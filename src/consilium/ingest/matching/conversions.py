"""Match resources converted from a document with earlier conversions of the same facts, even though their ids differ.

A converter derives ids from the whole document, so a new export of a chart has new ids. An improved converter also
produces different resources from the same document. Each earlier record is paired at most once, by the strongest
evidence first.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Final

from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.record_index import Versions

GROUPED_KINDS: Final = ("Observation", "DiagnosticReport")
"""The resource types whose content different converter versions may split into resources differently."""

Evidence = Callable[[RecordFingerprint], Iterable[Hashable]]
Condition = Callable[[RecordFingerprint, RecordFingerprint], bool]


def pair_conversions(
    new_by_position: Mapping[int, RecordFingerprint], resources: Sequence[Versions]
) -> dict[int, tuple[Versions, RecordFingerprint]]:
    """Match newly converted resources with the chart's records from earlier conversions.

    The result maps the position of each matched new resource to the earlier resource's versions and the version that
    matched.
    """
    earlier_conversions = [
        (versions, fingerprint)
        for versions in resources
        if not versions[-1].key
        for fingerprint in reversed(versions)
        if fingerprint.source and not fingerprint.is_original
    ]
    # If several documents gave the same entry a record, the newest one continues.
    earlier_conversions.sort(key=lambda pair: -pair[1].updated_ms if pair[1].successor else 0)
    if not earlier_conversions:
        return {}
    # Some systems give many entries the same identifier, which then identifies nothing.
    identifier_counts = Counter(
        identifier_hash
        for fingerprint in new_by_position.values()
        for identifier_hash in fingerprint.identifiers
    )
    earlier_identifier_counts = Counter(
        identifier_hash for versions in resources for identifier_hash in versions[-1].identifiers
    )

    def unique_identifiers(fingerprint: RecordFingerprint) -> list[bytes]:
        return [
            identifier_hash
            for identifier_hash in fingerprint.identifiers[::2]
            if identifier_counts[identifier_hash] == 1 == earlier_identifier_counts[identifier_hash]
        ]

    def code_keys(fingerprint: RecordFingerprint) -> list[Hashable]:
        return [(fingerprint.source, fingerprint.kind, code) for code in sorted(fingerprint.codes)]

    rules: list[tuple[Evidence, Condition | None]] = [
        (
            lambda fingerprint: [
                (fingerprint.source, fingerprint.kind, fingerprint.successor or fingerprint.name)
            ],
            None,
        ),
        (lambda fingerprint: [(fingerprint.kind, fingerprint.successor or fingerprint.name)], None),
        (lambda fingerprint: [(fingerprint.source, fingerprint.essence)], None),
        (
            lambda fingerprint: [
                (fingerprint.source, identifier_hash) for identifier_hash in unique_identifiers(fingerprint)
            ],
            None,
        ),
        (code_keys, overlap),
        (code_keys, None),
        (
            lambda fingerprint: [
                (fingerprint.source, identifier_hash) for identifier_hash in fingerprint.identifiers[::2]
            ],
            _resembles,
        ),
        (lambda fingerprint: [fingerprint.essence], None),
        (unique_identifiers, _resembles),
        (lambda fingerprint: [(fingerprint.source, fingerprint.kind)], _resembles),
    ]
    pairs: dict[int, tuple[Versions, RecordFingerprint]] = {}
    paired_ids: set[int] = set()
    for evidence, condition in rules:
        candidates_by_evidence: dict[Hashable, deque[tuple[Versions, RecordFingerprint]]] = {}
        for versions, old_fingerprint in earlier_conversions:
            for evidence_key in () if id(versions) in paired_ids else evidence(old_fingerprint):
                candidates_by_evidence.setdefault(evidence_key, deque()).append((versions, old_fingerprint))
        for position, fingerprint in new_by_position.items():
            for candidate_queue in (
                candidates_by_evidence.get(evidence_key) for evidence_key in evidence(fingerprint)
            ):
                while candidate_queue and id(candidate_queue[0][0]) in paired_ids:
                    candidate_queue.popleft()
                if candidate_queue and position not in pairs:
                    unpaired_candidates = (pair for pair in candidate_queue if id(pair[0]) not in paired_ids)
                    matching_pair = next(
                        (
                            pair
                            for pair in unpaired_candidates
                            if condition is None or condition(fingerprint, pair[1])
                        ),
                        None,
                    )
                    if matching_pair is not None:
                        pairs[position] = matching_pair
                        paired_ids.add(id(matching_pair[0]))
    return pairs


def obsolete_conversions(
    new_fingerprints: Sequence[RecordFingerprint], resources: Sequence[Versions]
) -> list[Versions]:
    """Return the resources that were converted earlier from the source documents that are now converted again. The
    caller must withdraw those that match no newly converted resource.

    Converters group measurements and text differently, so Observations and DiagnosticReports are always included. Other
    records are included only if the new conversion has their type, so that an allergy is never withdrawn because a
    converter cannot read it. A record is also included if the resource that replaces it arrives from a document that is
    not older.
    """
    converted_kinds = {
        (fingerprint.source, fingerprint.kind)
        for fingerprint in new_fingerprints
        if fingerprint.source and not fingerprint.is_original
    }
    converted_kinds |= {(source, kind) for source, _ in converted_kinds for kind in GROUPED_KINDS}
    updated_ms_by_name = {fingerprint.name: fingerprint.updated_ms for fingerprint in new_fingerprints}
    return [
        versions
        for versions in (resources if converted_kinds else ())
        if versions
        and not (newest := versions[-1]).key
        and not newest.is_original
        and newest.kind != "Patient"
        if (newest.source, newest.kind) in converted_kinds
        or (
            newest.successor in updated_ms_by_name
            and not 0 < updated_ms_by_name[newest.successor] < newest.updated_ms
        )
    ]


def overlap(first_fingerprint: RecordFingerprint, second_fingerprint: RecordFingerprint) -> bool:
    """Return whether two resources may be about the same time."""
    bounds = (
        (first_fingerprint.period[0], second_fingerprint.period[1]),
        (second_fingerprint.period[0], first_fingerprint.period[1]),
    )
    return all(start is None or end is None or start < end for start, end in bounds)


def _resembles(new_fingerprint: RecordFingerprint, old_fingerprint: RecordFingerprint) -> bool:
    """Return whether two resources' codes and times are compatible. Missing values are accepted, because an earlier
    converter may have lost both.
    """
    is_same_code = not old_fingerprint.concept or bool(old_fingerprint.codes & new_fingerprint.codes)
    return is_same_code and (
        new_fingerprint.source == old_fingerprint.source or overlap(new_fingerprint, old_fingerprint)
    )
