"""Find the current versions of records that a reader received earlier."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from consilium.client.operations.network.history import RecordLine
from consilium.client.operations.records.corrections import newest_lines


def successors(lines: Sequence[RecordLine], records: Iterable[bytes]) -> dict[bytes, bytes | None]:
    """Map each of the records that is no longer current to its current version, or to None if it has none.

    `lines` are all of a patient's records. A record has no current version if it was erased or hidden.
    """
    shown_lines = [
        line for line in lines if line.visible and (line.written is None or not line.written.is_hidden)
    ]
    current_ids = {line.record for line in newest_lines(lines, shown_lines)}
    next_versions = {line.record: line.later for line in lines}
    successor_by_record: dict[bytes, bytes | None] = {}
    for record in (
        record_id for record_id in records if record_id in next_versions and record_id not in current_ids
    ):
        version = next_versions[record]
        while version is not None and version not in current_ids:
            version = next_versions.get(version)
        successor_by_record[record] = version
    return successor_by_record
