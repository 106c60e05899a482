"""Remember the new records that a follower could not read, so that a later consent can still announce them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from consilium.database.inbox import Check
from consilium.gateway.workflows.inbox.reader import Situation, audiences_of
from consilium.gateway.workflows.inbox.reading import Reading
from consilium.gateway.workflows.inbox.related_records import compartments_of
from consilium.ingest.matching.following_events import NEWS_MS_MAX

MISSED_RECORDS_MAX: Final = 500
"""Only the newest are remembered. Their writer stays responsible for the others."""


def missed_checks(
    situation: Situation, readings: Sequence[Reading], now_ms: int, repairing_ids: Collection[bytes]
) -> Iterator[tuple[Check, int]]:
    """Yield a check and its due time for each follower that has missed records in the last seven days.

    A record that is being repaired is not missed, because its own check still waits for it.
    """
    readings_by_key = {reading.audience.key: reading for reading in readings}
    for audience in (audience for audience in audiences_of(situation) if audience.followers):
        reading = readings_by_key.get(audience.key)
        if check := _missed_check(situation, audience.key, reading, now_ms, repairing_ids):
            yield check, check.queued_ms + NEWS_MS_MAX if check.missed_compartments else 0


def _missed_check(
    situation: Situation,
    audience_key: str,
    reading: Reading | None,
    now_ms: int,
    repairing_ids: Collection[bytes],
) -> Check | None:
    lines, record_ids, read_ids = situation.lines, situation.missed_ids(audience_key), set[bytes]()
    for new in reading.news if reading else ():
        if new.line.record in repairing_ids:
            continue
        is_read = reading is not None and new.line.record in reading.entries
        (read_ids if is_read else record_ids).update(new.new_versions)
    recent_lines = sorted(
        (
            lines[record_id]
            for record_id in record_ids - read_ids
            if lines[record_id].anchored_ms > now_ms - NEWS_MS_MAX
        ),
        key=lambda line: (line.anchored_ms, line.record),
    )
    missed_ids, compartments = (
        [line.record for line in recent_lines],
        set(map(compartments_of, recent_lines)),
    )
    newest_ms = recent_lines[-1].anchored_ms if recent_lines else 0
    is_due = bool(read_ids) and reading is not None and reading.colleague_may_read_rest
    is_whole_chart = situation.related is None or situation.related.is_whole_chart
    for earlier in () if is_whole_chart else situation.checks:
        if earlier.audience == audience_key and (
            unlisted_ids := [record_id for record_id in earlier.missed if record_id not in lines]
        ):
            missed_ids, newest_ms = unlisted_ids + missed_ids, max(newest_ms, earlier.queued_ms)
            compartments.update(earlier.missed_compartments)
            # A new role can open records without any event on the ledger.
            is_due |= any(
                compartments_of(lines[record_id]) in earlier.missed_compartments for record_id in read_ids
            )
    if not missed_ids:
        return None
    return Check(
        situation.patient,
        f"missed {audience_key}",
        newest_ms,
        audience=audience_key,
        missed=tuple(missed_ids[-MISSED_RECORDS_MAX:]),
        missed_compartments=() if is_due else tuple(sorted(compartments)),
    )
