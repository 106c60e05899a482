"""Match the versions of a result whose times differ.

The time of a result tells serial measurements apart. Many laboratories send the time of reporting there, or omit it
from a correction, so two versions of one result may have different keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage
from consilium.ingest.matching.record_index import Versions


def settled_preliminaries(resources: Sequence[Versions]) -> Iterator[tuple[RecordFingerprint, Versions]]:
    """Yield each preliminary result that a later final result supersedes, as a pair of the final result and the
    preliminary result's versions.
    """
    active_resources = [
        versions for versions in resources if versions and versions[-1].series and not versions[-1].withdrawal
    ]
    active_resources = [versions for versions in active_resources if versions[-1].kind == "Observation"]
    sorted_results = sorted(
        (versions[-1] for versions in active_resources), key=lambda version: version.sent_at
    )
    finals_by_series = {
        version.series: version
        for version in sorted_results
        if version.stage in (Stage.FINAL, Stage.CORRECTED)
    }
    for versions in active_resources:
        newest = versions[-1]
        final = finals_by_series.get(newest.series)
        if newest.stage is Stage.PRELIMINARY and final is not None and newest.sent_at < final.sent_at:
            yield final, versions


def only_measurement(resources: Sequence[Versions], key: bytes, series: bytes) -> Versions:
    """Return the result that an untimed correction or retraction refers to, if its series has only one result."""
    if not series or key != series:
        return []
    members = [
        versions
        for versions in resources
        if versions and versions[-1].series == series and not versions[-1].withdrawal
    ]
    return members[0] if len(members) == 1 else []
