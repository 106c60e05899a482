"""Copy an order from a chart into a new MedicationRequest, which the prescriber checks and signs as a refill."""

from __future__ import annotations

import copy
import uuid
from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta
from typing import Any, Final

from consilium.appkit import sensitivity
from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.formats.fhir_values import days_of, member_of
from consilium.formats import dates, encode_document, terminology, values
from consilium.ledger.api import Refused

Resource = Mapping[str, Any]

ASSUMED_SUPPLY_DAYS: Final = 10
"""How long an order that states no supply is assumed to last, when deciding whether its refill is early."""
_STATUS_RANKS: Final = {"active": 2, "completed": 1}
_DISPENSE_ELEMENTS: Final = (
    "quantity",
    "numberOfRepeatsAllowed",
    "dispenseInterval",
    "expectedSupplyDuration",
)
_WRITTEN_TAGS: Final = "urn:consilium:written"


def find_by_reference(chart: Sequence[Resource], reference: str) -> Resource | None:
    """Return the order `MedicationRequest/<id>`, unless it is not a confirmed order to give the medication."""
    return next((order for order in _orders(chart) if f"MedicationRequest/{order['id']}" == reference), None)


def find_by_name(chart: Sequence[Resource], name: str) -> Resource | None:
    """Return the newest active order of a medication, or else its newest completed one. The name must match exactly."""
    orders = [
        order
        for order in _orders(chart)
        if order.get("status") in _STATUS_RANKS and _normalised(name) in _names(order, chart)
    ]
    return max(
        orders,
        key=lambda order: (_STATUS_RANKS[order["status"]], values.text(order.get("authoredOn"))),
        default=None,
    )


def active_orders_like(order: Resource, chart: Sequence[Resource]) -> list[Resource]:
    """Return the chart's active orders for the same medication as an order, which may be one of them."""
    names = _names(order, chart)
    return [
        other_order
        for other_order in _orders(chart)
        if other_order.get("status") == "active"
        and (other_order is order or not names.isdisjoint(_names(other_order, chart)))
    ]


def copy_order(order: Resource, chart: Sequence[Resource], patient: bytes, now: datetime) -> dict[str, Any]:
    """Return a new request that refers to an order, and has its medication, dosage, quantity and sensitivity.

    This blocks, because it classifies the order. A reason or a note, which is not copied, can make it sensitive.
    """
    earlier_dispense = next(iter(values.parts(order.get("dispenseRequest"))), {})
    identifiers = values.parts(order.get("identifier"))
    labels = restricting_labels(order)
    for label in sensitivity.security_labels(
        sensitivity.categories_of(encode_document({**order, "meta": {}}))
    ):
        if label["code"] != "N" and label not in labels:
            labels.append(label)
    request = {
        "resourceType": "MedicationRequest",
        "id": str(uuid.uuid4()),
        "meta": labels and {"security": labels},
        "status": "active",
        "intent": "order",
        **_medication_elements(order, chart),
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "authoredOn": now.isoformat(timespec="seconds"),
        "dosageInstruction": undated_dosage(order),
        "dispenseRequest": {
            name: earlier_dispense[name] for name in _DISPENSE_ELEMENTS if name in earlier_dispense
        },
        "substitution": order.get("substitution"),
        "priorPrescription": {
            "reference": f"MedicationRequest/{order['id']}",
            **({"identifier": identifiers[0]} if identifiers else {}),
        },
    }
    return {name: value for name, value in request.items() if value}


def undated_dosage(order: Resource) -> list[dict[str, Any]]:
    """Return an order's dosage, or no steps if it is for fixed dates. Those could end a refill immediately."""
    steps = copy.deepcopy(values.parts(order.get("dosageInstruction")))
    for timing in (timing for step in steps for timing in values.parts(step.get("timing"))):
        if "event" in timing:
            return []
        for repeat in values.parts(timing.get("repeat")):
            for period in values.parts(repeat.pop("boundsPeriod", None)):
                if "end" in period or len(steps) > 1 or not repeat:
                    return []
    return steps


def restricting_labels(order: Resource) -> list[dict[str, Any]]:
    """Return an order's security labels, except `N` (normal), which would claim that a copy has been reviewed."""
    labels = [
        label for meta in values.parts(order.get("meta")) for label in values.parts(meta.get("security"))
    ]
    return [label for label in labels if label.get("code") != "N"]


def ordered_on(order: Resource) -> date | None:
    """Return the day on which an order was written, or None if it gives no complete date."""
    try:
        return dates.parse_day(values.text(order.get("authoredOn"))[:10])
    except ValueError:
        return None


def is_early(order: Resource, today: date) -> bool:
    """Return whether the patient should still have a good part of an order's supply, including its repeats."""
    dispense_request = member_of(dict(order), "MedicationRequest")["dispenseRequest"]
    try:
        fill_count = 1 + dispense_request["numberOfRepeatsAllowed"].whole()
        supply_days = days_of(dispense_request["expectedSupplyDuration"]) * fill_count
    except Refused:
        supply_days = 0
    written = ordered_on(order)
    due_days = (supply_days or ASSUMED_SUPPLY_DAYS) * fhir.REFILL_PERCENT // 100
    return written is not None and today - written < timedelta(days=min(due_days, timedelta.max.days))


def _orders(chart: Sequence[Resource]) -> list[Resource]:
    return [
        resource
        for resource in chart
        if resource.get("resourceType") == "MedicationRequest"
        and resource.get("intent") in fhir.ORDER_INTENTS
        and resource.get("status") not in ("draft", "entered-in-error")
        and not any(resource.get(name) for name in ("doNotPerform", "modifierExtension", "implicitRules"))
        and not _is_unconfirmed(resource)
    ]


def _is_unconfirmed(resource: Resource) -> bool:
    tags = [tag for meta in values.parts(resource.get("meta")) for tag in values.parts(meta.get("tag"))]
    return any(
        tag.get("system") == _WRITTEN_TAGS and tag.get("code") in ("unconfirmed", "patient-supplied")
        for tag in tags
    )


def _medication_elements(order: Resource, chart: Sequence[Resource]) -> dict[str, Any]:
    """Return the elements that state an order's medication without referring to anything in the chart."""
    if not (references := values.parts(order.get("medicationReference"))):
        return {"medicationCodeableConcept": order.get("medicationCodeableConcept")}
    candidates = {
        **{f"{resource.get('resourceType')}/{resource.get('id')}": resource for resource in chart},
        **{f"#{resource.get('id')}": resource for resource in values.parts(order.get("contained"))},
    }
    if (medication := candidates.get(values.text(references[0].get("reference")))) is None:
        name = values.text(references[0].get("display"))
        return {"medicationCodeableConcept": name and {"text": name}}
    elements = {
        name: medication[name] for name in ("code", "form", "amount", "ingredient") if name in medication
    }
    return {
        "contained": [{"resourceType": "Medication", "id": "medication", **elements}],
        "medicationReference": {"reference": "#medication"},
    }


def _names(order: Resource, chart: Sequence[Resource]) -> set[str]:
    elements = _medication_elements(order, chart)
    codes = [medication.get("code") for medication in elements.get("contained", ())]
    return set(
        map(_normalised, terminology.Concept.of(elements.get("medicationCodeableConcept"), *codes).names)
    )


def _normalised(name: str) -> str:
    return "".join(name.casefold().split())
