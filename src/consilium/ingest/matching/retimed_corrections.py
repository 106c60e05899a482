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
    """A correction and the resources that it replaces, or None if it could mean several."""

    correction: RecordFingerprint
    replaced: list[Versions] | None


def flag_corrections(batch: Sequence[RecordFingerprint]) -> list[RecordFingerprint]:
    """Set `lacks_original` on each correction, unless the batch also has the version that it corrects."""
    corrected = {(one.source, one.group) for one in batch if one.stage is Stage.CORRECTED}
    flagged = [
        one._replace(lacks_original=True)
        if one.series
        and (one.stage is Stage.CORRECTED or (one.kind == REPORT and (one.source, one.group) in corrected))
        else one
        for one in batch
    ]
    first = original_times(flagged)
    return [
        one._replace(lacks_original=False) if one.key in first and first[one.key] <= one.sent_at else one
        for one in flagged
    ]


def original_times(batch: Sequence[RecordFingerprint]) -> dict[bytes, tuple[int, int]]:
    """Return, by key, when each report or result was first sent as neither a correction nor a retraction."""
    originals = (
        one for one in batch if one.series and not one.lacks_original and one.stage < Stage.RETRACTED
    )
    return {one.key: one.sent_at for one in sorted(originals, key=lambda one: one.sent_at, reverse=True)}


def replacements(index: RecordIndex, kind: str, added: Collection[bytes]) -> Iterator[Replacement]:
    """Yield what the corrections of one resource type replace, now that the records in `added` have arrived.

    The caller must apply each replacement before it asks for the next.
    """
    by_series: dict[bytes, list[tuple[RecordFingerprint, Versions]]] = {}
    for versions in index.resources:
        if (one := last_stated(versions)) is not None and one.series and one.kind == kind:
            by_series.setdefault(one.series, []).append((one, versions))
    for members in by_series.values():
        if any(one.record in added for one, _ in members):
            members.sort(key=lambda member: member[0].sent_at)
            for correction in [one for one, _ in members if one.lacks_original]:
                yield from _replacement(index, correction, members, added)


def last_stated(versions: Versions) -> RecordFingerprint | None:
    """Return the last version that has content, or None."""
    for one in reversed(versions):
        if one.content:
            return one
    return None


def _replacement(
    index: RecordIndex,
    correction: RecordFingerprint,
    members: Sequence[tuple[RecordFingerprint, Versions]],
    added: Collection[bytes],
) -> Iterator[Replacement]:
    # A withdrawn member still counts, because the correction may have meant it.
    earlier = [
        (one, versions)
        for one, versions in members
        if _precedes(one, correction)
        and versions
        and versions[-1].replaced_by in (b"", correction.key)
        and not (versions[-1].withdrawal and one.stage is Stage.PRELIMINARY)
    ]
    current = [one for one, versions in earlier if not versions[-1].withdrawal]
    if not current or not any(one.record in added for one in (correction, *current)):
        return
    old, versions = earlier[0]
    # A late arrival that is skipped cannot be restored, so it must not be an earlier measurement of the series.
    may_be_serial = correction.record not in added and (correction.period[0] or 0) > old.sent_ms
    if len(earlier) > 1 or may_be_serial:
        yield Replacement(correction, None)
    else:
        yield Replacement(correction, [versions, *_results_of(index, old, correction)])


def _precedes(one: RecordFingerprint, correction: RecordFingerprint) -> bool:
    is_tie = one.sent_at == correction.sent_at and one.source != correction.source and not one.lacks_original
    return is_tie or one.sent_at < correction.sent_at


def _results_of(index: RecordIndex, old: RecordFingerprint, correction: RecordFingerprint) -> list[Versions]:
    """Return an old report's results and specimens: all for a complete correction, or else the repeated ones."""
    if old.kind != REPORT:
        return []
    current = [one for one in index.resources if one and not one[-1].withdrawal and one[-1].kind != REPORT]
    repeated = {(one[-1].kind, one[-1].concept) for one in current if one[-1].group == correction.group}
    return [
        one
        for one in current
        if one[-1].group == old.group
        and (correction.group in index.replaced or (one[-1].kind, one[-1].concept) in repeated)
    ]
