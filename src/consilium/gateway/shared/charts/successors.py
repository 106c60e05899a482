"""Find the current versions of records that a reader received earlier."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from consilium.client.operations.network.history import RecordLine
from consilium.client.operations.records.corrections import newest_lines


def successors(record_lines: Sequence[RecordLine], record_ids: Iterable[bytes]) -> dict[bytes, bytes | None]:
    """Map each of the records that is no longer current to its current version, or to None if it has none.

    `record_lines` are all of a patient's records. A record has no current version if it was erased or hidden.
    """
    shown_lines = [
        record_line
        for record_line in record_lines
        if record_line.visible and (record_line.written is None or not record_line.written.is_hidden)
    ]
    current_ids = {record_line.record for record_line in newest_lines(record_lines, shown_lines)}
    next_versions = {record_line.record: record_line.later for record_line in record_lines}
    successor_by_record: dict[bytes, bytes | None] = {}
    for outdated_id in (
        record_id for record_id in record_ids if record_id in next_versions and record_id not in current_ids
    ):
        successor_id = next_versions[outdated_id]
        while successor_id is not None and successor_id not in current_ids:
            successor_id = next_versions.get(successor_id)
        successor_by_record[outdated_id] = successor_id
    return successor_by_record
