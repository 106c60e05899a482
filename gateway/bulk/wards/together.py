"""The charts of a list's patients in one answer.

The ledger decides on each patient by themselves, and each one's log has it. Of who denies the answer has nothing: it is
the same, byte for byte, as if there were no such patient.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.core.requester import Asker
from consilium.ledger.errors import Refused

OPENED_AT_ONCE: Final = 8
"""So many charts are held at a time for one answer."""
ENTRIES_MAX: Final = 20_000
BYTES_MAX: Final = 64 * 1024 * 1024
"""Of one answer. What is more than that goes out as an export."""


async def opened(charts: Charts, asker: Asker, patients: Sequence[bytes]) -> AsyncIterator[list[OpenChart]]:
    """The charts that the asker may read, in the order of the list, a few at a time. A token for one patient opens that
    one alone."""
    wanted = [one for one in patients if asker.patient in (None, one)]
    for start in range(0, len(wanted), OPENED_AT_ONCE):
        yield await charts.open_many(asker, wanted[start : start + OPENED_AT_ONCE])


async def entries_of(
    charts: Charts, asker: Asker, patients: Sequence[bytes], takes: Callable[[Entry], bool]
) -> list[Entry]:
    """What `takes` lets through of all of these charts. Raises Refused `gateway.too_costly`."""
    found: list[Entry] = []
    size = 0
    async for some in opened(charts, asker, patients):
        taken = [one for chart in some for one in chart if takes(one)]
        found += taken
        size += sum(len(one.body or one.original) for one in taken)
        if len(found) > ENTRIES_MAX or size > BYTES_MAX:
            raise Refused("gateway.too_costly", f"over {ENTRIES_MAX} resources, or {BYTES_MAX} bytes")
    return found
