"""Find the report or result that a correction replaces if the correction also changes its time.

The time is part of a result's key, because it tells serial measurements apart. A correction under a new key therefore
replaces the only earlier member of its series. If there are several, all stay in the chart and a person decides.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage
from consilium.ingest.matching.record_index import RecordIndex, Versions

REPORT: Final = "DiagnosticReport"


class Replacement(NamedTuple):
    """A correction and the resources that it replaces. The resources are None if the correction's target is
    ambiguous.
    """

    correction: RecordFingerprint
    replaced: list[Versions] | None


def flag_corrections(batch: Sequence[RecordFingerprint]) -> list[RecordFingerprint]:
    """Set `lacks_original` on each corrected result or report, unless the batch also contains the earlier version that
    it corrects.
    """
    corrected_groups = {
        (fingerprint.source, fingerprint.group)
        for fingerprint in batch
        if fingerprint.stage is Stage.CORRECTED
    }
    flagged_batch = [
        fingerprint._replace(lacks_original=True)
        if fingerprint.series
        and (
            fingerprint.stage is Stage.CORRECTED
            or (fingerprint.kind == REPORT and (fingerprint.source, fingerprint.group) in corrected_groups)
        )
        else fingerprint
        for fingerprint in batch
    ]
    original_times_by_key = original_times(flagged_batch)
    return [
        fingerprint._replace(lacks_original=False)
        if fingerprint.key in original_times_by_key
        and original_times_by_key[fingerprint.key] <= fingerprint.sent_at
        else fingerprint
        for fingerprint in flagged_batch
    ]


def original_times(batch: Sequence[RecordFingerprint]) -> dict[bytes, tuple[int, int]]:
    """Map each report's or result's key to the time at which it was first sent, ignoring corrections and
    retractions.
    """
    originals = (
        fingerprint
        for fingerprint in batch
        if fingerprint.series and not fingerprint.lacks_original and fingerprint.stage < Stage.RETRACTED
    )
    return {
        fingerprint.key: fingerprint.sent_at
        for fingerprint in sorted(originals, key=lambda fingerprint: fingerprint.sent_at, reverse=True)
    }


def replacements(
    index: RecordIndex, resource_type: str, added_record_ids: Collection[bytes]
) -> Iterator[Replacement]:
    """Yield each correction of one resource type with the resources that it replaces, considering only the series that
    have newly added records.

    The caller must apply each replacement before it asks for the next.
    """
    members_by_series: dict[bytes, list[tuple[RecordFingerprint, Versions]]] = {}
    for versions in index.resources:
        if (
            (fingerprint := last_stated(versions)) is not None
            and fingerprint.series
            and fingerprint.kind == resource_type
        ):
            members_by_series.setdefault(fingerprint.series, []).append((fingerprint, versions))
    for members in members_by_series.values():
        if any(fingerprint.record in added_record_ids for fingerprint, _ in members):
            members.sort(key=lambda member: member[0].sent_at)
            for correction in [fingerprint for fingerprint, _ in members if fingerprint.lacks_original]:
                yield from _find_replacement(index, correction, members, added_record_ids)


def last_stated(versions: Versions) -> RecordFingerprint | None:
    """Return the last version that has content, or None."""
    for version in reversed(versions):
        if version.content:
            return version
    return None


def _find_replacement(
    index: RecordIndex,
    correction: RecordFingerprint,
    members: Sequence[tuple[RecordFingerprint, Versions]],
    added_record_ids: Collection[bytes],
) -> Iterator[Replacement]:
    # A withdrawn member still counts, because the correction may have meant it.
    earlier_members = [
        (member, versions)
        for member, versions in members
        if _precedes(member, correction)
        and versions
        and versions[-1].replaced_by in (b"", correction.key)
        and not (versions[-1].withdrawal and member.stage is Stage.PRELIMINARY)
    ]
    active_members = [member for member, versions in earlier_members if not versions[-1].withdrawal]
    if not active_members or not any(
        member.record in added_record_ids for member in (correction, *active_members)
    ):
        return
    original, versions = earlier_members[0]
    # A late arrival that is skipped cannot be restored, so it must not be an earlier measurement of the series.
    may_be_serial = (
        correction.record not in added_record_ids and (correction.period[0] or 0) > original.sent_ms
    )
    if len(earlier_members) > 1 or may_be_serial:
        yield Replacement(correction, None)
    else:
        yield Replacement(correction, [versions, *_results_of(index, original, correction)])


def _precedes(member: RecordFingerprint, correction: RecordFingerprint) -> bool:
    is_tie = (
        member.sent_at == correction.sent_at
        and member.source != correction.source
        and not member.lacks_original
    )
    return is_tie or member.sent_at < correction.sent_at


def _results_of(
    index: RecordIndex, old_report: RecordFingerprint, correction: RecordFingerprint
) -> list[Versions]:
    """Return the results and specimens of an old report that a correction replaces.

    A complete correction replaces all of them. A partial correction replaces only those that it repeats.
    """
    if old_report.kind != REPORT:
        return []
    active_resources = [
        versions
        for versions in index.resources
        if versions and not versions[-1].withdrawal and versions[-1].kind != REPORT
    ]
    repeated_concepts = {
        (versions[-1].kind, versions[-1].concept)
        for versions in active_resources
        if versions[-1].group == correction.group
    }
    return [
        versions
        for versions in active_resources
        if versions[-1].group == old_report.group
        and (
            correction.group in index.replaced
            or (versions[-1].kind, versions[-1].concept) in repeated_concepts
        )
    ]
