"""Match the versions of a result whose times differ.

The time of a result tells serial measurements apart. Many laboratories send the time of reporting there, or omit it
from a correction, so two versions of one result may have different keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage
from consilium.ingest.matching.record_index import Versions


def settled_preliminaries(resources: Sequence[Versions]) -> Iterator[tuple[RecordFingerprint, Versions]]:
    """Yield the latest final result of a series with each preliminary result from an older message."""
    current = [one for one in resources if one and one[-1].series and not one[-1].withdrawal]
    current = [one for one in current if one[-1].kind == "Observation"]
    by_time = sorted((one[-1] for one in current), key=lambda one: one.sent_at)
    finals = {one.series: one for one in by_time if one.stage in (Stage.FINAL, Stage.CORRECTED)}
    for versions in current:
        newest = versions[-1]
        final = finals.get(newest.series)
        if newest.stage is Stage.PRELIMINARY and final is not None and newest.sent_at < final.sent_at:
            yield final, versions


def only_measurement(resources: Sequence[Versions], key: bytes, series: bytes) -> Versions:
    """Return the result that a correction or retraction without a time of its own means, if its series has only one."""
    if not series or key != series:
        return []
    members = [one for one in resources if one and one[-1].series == series and not one[-1].withdrawal]
    return members[0] if len(members) == 1 else []
