"""Open the charts of a list's patients for one response.

The ledger decides and logs access for each patient separately. If a patient denies access, the response is byte for
byte the same as if that patient did not exist.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import (
    covered_patients,
)
from consilium.ledger.errors import Refused

OPENED_AT_ONCE: Final = 8
"""The number of charts opened per batch."""
ENTRIES_MAX: Final = 20_000
BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum size of a response. Larger results need a bulk export."""


async def open_readable_charts(
    charts: Charts, asker: FhirRequester, patients: Sequence[bytes]
) -> AsyncIterator[list[OpenChart]]:
    """Yield the charts that the requester may read, in batches and in list order.

    A single-patient token opens only one.
    """
    wanted = covered_patients(asker, patients)
    for start in range(0, len(wanted), OPENED_AT_ONCE):
        yield await charts.open_many(asker, wanted[start : start + OPENED_AT_ONCE])


async def entries_of(
    charts: Charts, asker: FhirRequester, patients: Sequence[bytes], takes: Callable[[Entry], bool]
) -> tuple[list[Entry], bool]:
    """Return the entries of these charts that `takes` accepts, and whether any chart is incomplete.

    Raises Refused `gateway.too_costly`.
    """
    found: list[Entry] = []
    size, is_incomplete = 0, False
    async for some in open_readable_charts(charts, asker, patients):
        taken = [one for chart in some for one in chart if takes(one)]
        found += taken
        is_incomplete |= any(chart.is_incomplete for chart in some)
        size += sum(len(one.body or one.original) for one in taken)
        if len(found) > ENTRIES_MAX or size > BYTES_MAX:
            raise Refused("gateway.too_costly", f"over {ENTRIES_MAX} resources, or {BYTES_MAX} bytes")
    return found, is_incomplete
