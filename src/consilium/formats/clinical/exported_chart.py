"""Apply the medication list to resources that were exported from a chart."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from consilium.formats.clinical.medications import medication_list, read_medications
from consilium.formats.fhir.display import date_at
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import References


class ListedMedication(NamedTuple):
    """A medication record. `order` is the order that it dispenses, or else the record itself."""

    resource: Resource
    order: Resource
    is_current: bool


class _Entry(NamedTuple):
    resource: Resource
    recorded_ms: int
    is_patient_supplied: bool = False


def list_medications(resources: Sequence[Resource], now_ms: int) -> list[ListedMedication]:
    """Return the records that represent the current medications, and the past orders and statements, in their order.

    An order that a refill or a decision has replaced is left out, and so is a dispense whose order is current.
    """
    references, now = References(resources), date_at(now_ms)

    def find(url: str) -> Resource | None:
        return references.resolve({"reference": url}, {})

    records = read_medications((_Entry(resource, now_ms) for resource in resources), find, now)
    medications = medication_list(records, find, now)
    links = medications.links
    shown = {record for group in medications.groups for record in group.shown}
    shown_orders = {links.order_of(record) for record in shown}
    listed = {
        id(record.resource): ListedMedication(
            record.resource, links.order_of(record).resource, record in shown
        )
        for record in records
        if record in shown
        or (
            record.type in ("MedicationRequest", "MedicationStatement")
            and not (links.is_refilled(record) or medications.decisions.superseding(record))
            and medications.decisions.kind(record) in ("", "stop")
            and links.order_of(record) not in shown_orders
        )
    }
    return [listed[id(resource)] for resource in resources if id(resource) in listed]
