"""Find out what has become of records that a reader has received earlier."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from consilium.client.operations.network.history import RecordLine
from consilium.client.operations.records.corrections import newest_lines


def successors(lines: Sequence[RecordLine], records: Iterable[bytes]) -> dict[bytes, bytes | None]:
    """Map each of the records that is no longer current to its current version, or to None if it has none.

    `lines` are all of a patient's records. A record has no current version if it was erased or hidden.
    """
    shown = [one for one in lines if one.visible and (one.written is None or not one.written.is_hidden)]
    current = {one.record for one in newest_lines(lines, shown)}
    later = {one.record: one.later for one in lines}
    found: dict[bytes, bytes | None] = {}
    for record in (one for one in records if one in later and one not in current):
        version = later[record]
        while version is not None and version not in current:
            version = later.get(version)
        found[record] = version
    return found
