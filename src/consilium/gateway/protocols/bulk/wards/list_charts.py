"""Open the charts of a list's patients for one response.

The ledger decides and logs access for each patient separately. If a patient denies access, the response is byte for
byte the same as if that patient did not exist.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final

from consilium.gateway.shared.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.shared.charts.links import LinkedAccounts
from consilium.gateway.shared.charts.medication_states import with_medication_states, with_states_of_person
from consilium.gateway.shared.charts.merged import having_other_accounts, without_blocked
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import (
    covered_patients,
)
from consilium.ledger.errors import Refused

OPENED_AT_ONCE: Final = 8
"""The number of charts opened per batch."""
ENTRIES_MAX: Final = 20_000
BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum size of a response. Larger results need a bulk export."""


async def open_readable_charts(
    charts: Charts, gate: Gate, requester: FhirRequester, patients: Sequence[bytes]
) -> AsyncIterator[list[OpenChart]]:
    """Yield the charts that the requester may read, in batches and in list order.

    A single-patient token opens only one.
    """
    patients_in_scope = covered_patients(requester, patients)
    for start in range(0, len(patients_in_scope), OPENED_AT_ONCE):
        batch = await charts.open_many(requester, patients_in_scope[start : start + OPENED_AT_ONCE])
        # The ledger has opened these charts, but it knows no block that reaches them through a merge or a link.
        joined_accounts = await having_other_accounts(gate, requester, batch)
        hidden_accounts = await gate.hidden_patients(requester, joined_accounts) if joined_accounts else set()
        readable_charts = [
            await without_blocked(gate, requester, chart) if chart.patient in joined_accounts else chart
            for chart in batch
            if chart.patient not in hidden_accounts
        ]
        now_ms = requester.session.clock_ms
        yield [
            await with_states_of_person(charts.open, gate, requester, chart, now_ms)
            if chart.patient in joined_accounts
            else await with_medication_states(chart, now_ms)
            for chart in readable_charts
        ]


async def entries_of(
    charts: Charts,
    gate: Gate,
    requester: FhirRequester,
    patients: Sequence[bytes],
    predicate: Callable[[Entry], bool],
) -> tuple[list[Entry], bool, list[bytes]]:
    """Return the entries of these charts that `predicate` accepts, whether any chart is incomplete, and the
    linked accounts that were not opened.

    Raises Refused `gateway.too_costly`.
    """
    entries: list[Entry] = []
    size_bytes, is_incomplete = 0, False
    linked_accounts = LinkedAccounts(gate, requester)
    async for chart_batch in open_readable_charts(charts, gate, requester, patients):
        batch_entries = [
            chart_entry for chart in chart_batch for chart_entry in chart if predicate(chart_entry)
        ]
        entries += batch_entries
        await linked_accounts.add(chart_batch)
        is_incomplete |= any(chart.is_incomplete for chart in chart_batch)
        size_bytes += sum(len(chart_entry.body or chart_entry.original) for chart_entry in batch_entries)
        if len(entries) > ENTRIES_MAX or size_bytes > BYTES_MAX:
            raise Refused(
                "gateway.too_costly", f"the response exceeds {ENTRIES_MAX} resources or {BYTES_MAX} bytes"
            )
    return entries, is_incomplete, linked_accounts.unopened()
