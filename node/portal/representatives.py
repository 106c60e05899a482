"""Keep a patient's sensitive records from the events that her representatives and her executor see.

For example, a doctor orders an HIV test for a teenager, and the gateway asks for access to the result. Her guardian
must learn neither of the result nor of that request. A person's request stays visible, because it says nothing about
which records exist.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.client.rpc.results import EventAt
from consilium.contracts.access.accounting import DECIDED
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel.compartments import is_general
from consilium.contracts.records import records
from consilium.ledger.execution import Event
from consilium.ledger.state import StateReader
from consilium.node.portal.chart_index import ChartIndex, decode_event
from consilium.node.portal.other_members import CHART_EVENTS, Visitor

_RECORD_EVENTS: Final = (*CHART_EVENTS, "corrections.read_before")
_COMPARTMENT_EVENTS: Final = (
    "disclosure.attested",
    "records.epoch_begun",
    "custody.reshared",
    "retention.held",
)


def visible_events(
    state: StateReader, reader: Visitor, patient: bytes, index: ChartIndex, page: Sequence[EventAt]
) -> list[EventAt]:
    """Return a patient's events, without those about the sensitive records that the reader may not read."""
    chart = records.PATIENTS.get(state, patient)
    general_ids = {
        compartment for compartment in (chart.compartments if chart else ()) if is_general(state, compartment)
    }
    readable = general_ids | reader.compartments(state, patient)

    def is_visible(event: Event) -> bool:
        if event.kind.startswith("erasure."):
            erasure = ERASURES.get(state, decode_event(event).erasure)
            if erasure is None or erasure.requested_by == reader.caller:
                return True
            if erasure.records is None:
                return erasure.compartment is None or erasure.compartment in readable
            return index.has_any(erasure.records, readable)
        if event.kind in _RECORD_EVENTS:
            return index.concerns(event, readable)
        if event.kind in _COMPARTMENT_EVENTS:
            return decode_event(event).compartment in (None, *readable)
        if event.kind == DECIDED.name:
            decision = decode_event(event)
            return not decision.automated or any(line.compartment in readable for line in decision.lines)
        return True

    return [row for row in page if is_visible(row.event)]
