"""Tell a pharmacy that the chart has overruled a prescription which the ledger would still let it dispense.

For example, a hospital's doctor stops another hospital's ramipril while that issuer is offline. Her own pharmacy finds
her decision in the chart. The pharmacy's institution reads only what it may read anyway, and the pharmacist learns
only the state and its date. If the chart does not open in full, the pharmacist is warned, and may still dispense.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from consilium.appkit import Desk, Node, PersonChart, read_person_chart, sensitivity, terminology_of
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.errors import RESTRICTED, STOPPED
from consilium.applications.prescription.model.delivery import STOP_UNCHECKED, SharedStop
from consilium.applications.prescription.model.document import Text, account_of
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.chart_entries import CHART_TYPES
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.formats import day_of, decision_records, decision_support, encode_document, strict
from consilium.ledger.api import Refused

CHART_TIMEOUT_S: Final = 5.0


class StopCheck(NamedTuple):
    """A stop that the chart shows. `is_incomplete` says that none was found, but the chart was not read in full."""

    stop: SharedStop | None = None
    is_incomplete: bool = False


async def check(context: Desk, status: SlipStatus) -> StopCheck:
    """Find the stop, pause or change that applies to a prescription which the ledger has not blocked."""
    if status.state.state not in ("issued", "claimed") or status.state.stopped:
        return StopCheck()
    account = None if status.text is None else account_of(status.text.prescription.patient)
    if status.text is not None and account is not None and context.institution_chart is not None:
        with suppress(Refused, TimeoutError):
            async with asyncio.timeout(CHART_TIMEOUT_S):
                person = await context.institution_chart(account, CHART_TYPES)
            now_ms = context.session.clock_ms
            if stop := await asyncio.to_thread(_stop_in, person, status, status.text, account, now_ms):
                return StopCheck(stop)
            if await asyncio.to_thread(_would_show_stop, person, status, status.text, account, now_ms):
                return StopCheck()
    strict.note(STOP_UNCHECKED)
    return StopCheck(is_incomplete=True)


async def require_not_stopped(context: Desk, status: SlipStatus) -> None:
    """Raise Refused `prescription.stopped` if the chart has overruled a prescription."""
    if stop := (await check(context, status)).stop:
        raise STOPPED(f"a prescriber {stop.status} this medicine on {stop.day}")


async def require_not_stopped_in_command(
    dispensing_point: DispensingPoint, node: Node, status: SlipStatus
) -> None:
    """Do the same without a gateway, and warn of a stop that came with the patient's order."""
    session = dispensing_point.session

    async def institution_chart(account: bytes, _: Collection[str]) -> PersonChart:
        person = await read_person_chart(session, account, await terminology_of(node, session), node)
        if person is None:
            raise RESTRICTED("the institution may not read the chart")
        return person

    desk = Desk(session, session.identity, Path(), institution_chart=institution_chart)
    await require_not_stopped(desk, await dispensing_point.with_text(status))
    if (store := dispensing_point.slips.database_store) is not None:
        from consilium.applications.prescription.database import (
            deliveries,  # A folder needs no database layer.
        )

        order = await store.run(lambda transaction: deliveries.get_order(transaction, status.slip))
        if order is not None and order.stop is not None:
            strict.note(order.stop.warning)


def _would_show_stop(
    person: PersonChart, status: SlipStatus, text: Text, account: bytes, now_ms: int
) -> bool:
    """Return whether the pharmacy has read every part of the chart that could hold the stop. This blocks."""
    request = chart_entries.request(status, text, account, now_ms)
    return not person.gaps and (
        person.has_all_sensitive or not sensitivity.categories_of(encode_document(request))
    )


def _stop_in(
    person: PersonChart, status: SlipStatus, text: Text, account: bytes, now_ms: int
) -> SharedStop | None:
    """Compare a prescription with a chart, which need not have its entry. This blocks."""
    order_id = chart_entries.order_id(status.slip)
    records = [
        record
        for record in person.chart.of_types(*CHART_TYPES)
        if record.is_confirmed and not record.is_patient_supplied
    ]
    own_entries = [record for record in records if order_id in chart_entries.order_ids(record.resource)]
    for entry in own_entries:
        if entry.resource.get("status") in chart_entries.ENDED_STATUSES:
            return SharedStop("stopped", day_of(entry.recorded_ms))
    # A date without a time cannot say whether the prescription followed that day's decision, but its signature can.
    request = chart_entries.request(status, text, account, now_ms)
    request["authoredOn"] = decision_records.instant(text.signed_ms)
    order = decision_support.ChartRecord(request, recorded_ms=text.signed_ms)
    other_records = [record for record in records if record not in own_entries]
    overruling = decision_records.overruling_among(order, other_records, now_ms)
    if overruling is None or overruling.state == "ended":
        return None
    return SharedStop(overruling.state, overruling.date.start.date())
