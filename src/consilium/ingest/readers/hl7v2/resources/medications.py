"""Convert pharmacy orders (RXO, RXE), dispenses (RXD) and administrations (RXA) to medication resources.

A message often repeats the earlier steps of an order. Those become contained resources, so that the chart lists each
medication once, and a repeated order never replaces the order's own record.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.dosage import DoseFields, dosages, route, timed_dosages
from consilium.ingest.readers.hl7v2.resources.orders import authored, order_numbers, order_status
from consilium.ingest.readers.hl7v2.resources.timing import completed, schedules
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    concept,
    each,
    entity_identifier,
    first_person,
    joined,
    lookup,
    notes_of,
    person,
    present,
    without_empty,
    wording,
)
from consilium.ingest.readers.hl7v2.syntax.groups import Order, Treatment
from consilium.ingest.readers.hl7v2.syntax.quantities import count, quantity, unit
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

UNKNOWN_AMOUNT: Final = "999"
"""The value of RXA-6 that vaccination registries use for an unknown amount."""


class _Product(NamedTuple):
    """The field numbers that describe the product in a pharmacy segment. Each unit is in the field after its amount,
    and the expiry date is in the field after the lot.
    """

    code: int
    form: int
    strength: int
    volume: int
    lot: int = 0


class _Request(NamedTuple):
    """The field numbers of an order's dose, amount, refills, indication and remarks in an RXO or RXE segment."""

    dose: DoseFields
    amount: int
    refills: int
    indication: int
    remarks: int


_PRODUCTS: Final = {
    "RXO": _Product(1, 5, 18, 25),
    "RXE": _Product(2, 6, 25, 33),
    "RXD": _Product(2, 6, 16, 28, 18),
    "RXA": _Product(5, 8, 13, 23, 15),
}
_REQUESTS: Final = {
    "RXO": _Request(DoseFields(2, 7, 21, 23), 11, 13, 20, 6),
    "RXE": _Request(DoseFields(3, 7, 23, 19), 10, 12, 27, 21),
}
_SUBSTITUTIONS: Final = {"N": False, "G": True, "T": True}
_COMPLETION: Final = {
    **dict.fromkeys(("CP", "GIVEN"), "completed"),
    **dict.fromkeys(("PA", "STOPPED"), "stopped"),
    **dict.fromkeys(("RE", "NA", "REFUSED", "NOT GIVEN", "HELD", "MISSED"), "not-done"),
}


def medication_request(order: Order) -> Json | None:
    """Convert the pharmacy's encoded order (RXE), or else the prescriber's (RXO). Return None without a product."""
    contained: list[Json] = []
    request = _latest_request(order, contained)
    return request and without_empty(**request, contained=contained)


def medication_dispense(order: Order, dispense: Treatment) -> Json | None:
    """Convert an RXD, or return None if it names no product."""
    rxd = dispense.head
    contained: list[Json] = []
    product = _medication(dispense, contained)
    if not product:
        return None
    handover_time = moment(rxd, 3)
    timings = schedules(dispense.all("TQ1"))
    is_cancelled = order.common is not None and order.common.peek(1).upper() in ("CA", "CR", "OC")
    return without_empty(
        resourceType="MedicationDispense",
        identifier=present(*order_numbers(order), entity_identifier(rxd, 7)),
        status="cancelled" if is_cancelled else "completed" if handover_time else "unknown",
        **product,
        performer=[{"actor": actor} for actor in each(person, rxd, 10)],
        authorizingPrescription=present(_contained_request(order, contained)),
        quantity=quantity(rxd, 4, 5),
        whenHandedOver=handover_time,
        note=present(
            without_empty(text=joined(each(wording, rxd, 9, 15, 21))), *notes_of(rxd, *dispense.details)
        ),
        dosageInstruction=timed_dosages(timings, route(dispense), "", {}, {}),
        contained=contained,
    )


def medication_administration(order: Order, administration: Treatment) -> Json | None:
    """Convert an RXA, or return None if it lacks a product or a time."""
    rxa = administration.head
    contained: list[Json] = []
    product, start, end = _medication(administration, contained), moment(rxa, 3), moment(rxa, 4)
    if not product or start is None:
        return None
    is_period = end not in (None, start)
    per_time = rxa.whole(12)
    is_refused = not rxa.peek(20) and rxa.has_content(rxa.source(18))
    completion = "not-done" if is_refused else lookup(rxa, 20, _COMPLETION)
    return without_empty(
        resourceType="MedicationAdministration",
        identifier=order_numbers(order),
        status=lookup(rxa, 21, {"D": "entered-in-error"}) or completion or "unknown",
        statusReason=each(concept, rxa, 18),
        **product,
        effectiveDateTime=None if is_period else start,
        effectivePeriod={"start": start, "end": end} if is_period else None,
        performer=[{"actor": actor} for actor in each(person, rxa, 10)],
        reasonCode=each(concept, rxa, 19),
        request=_contained_request(order, contained),
        note=present(
            without_empty(text=joined(each(wording, rxa, 9))), *notes_of(rxa, *administration.details)
        ),
        dosage=without_empty(
            text=per_time and f"per {per_time}", **route(administration), dose=administered_amount(rxa)
        ),
        contained=contained,
    )


def administered_amount(rxa: Segment, *, is_vaccine: bool = False) -> Json | None:
    """Return the amount in an RXA, or None if it is missing or unknown.

    The value 999 means unknown, unless the product is a drug and the amount has a unit.
    """
    if rxa.peek(6) == UNKNOWN_AMOUNT and (is_vaccine or not rxa.peek(7, 0)):
        rxa.use(6)
        return None
    return quantity(rxa, 6, 7)


def _contained_request(order: Order, contained: list[Json]) -> Json | None:
    request = _latest_request(order, contained)
    if request is None:
        return None
    contained.append({**request, "id": "order"})
    return {"reference": "#order"}


def _latest_request(order: Order, contained: list[Json]) -> Json | None:
    prescriber_request, pharmacy_request = (
        next((_request(order, treatment, contained) for treatment in order.treatments_of(name)), None)
        for name in ("RXO", "RXE")
    )
    if prescriber_request is None or pharmacy_request is None:
        return pharmacy_request or prescriber_request
    contained.append({**prescriber_request, "id": "requested", "intent": "original-order"})
    return {**pharmacy_request, "basedOn": [{"reference": "#requested"}]}


def _request(order: Order, treatment: Treatment, contained: list[Json]) -> Json | None:
    head, orc = treatment.head, order.common
    fields, is_encoded = _REQUESTS[head.name], head.name == "RXE"
    product = _medication(treatment, contained)
    if not product:
        return None
    timings = schedules(treatment.all("TQ1"), (head if is_encoded else None, 1))
    # The order's own timing is the prescriber's (RXO), which the pharmacy may have changed.
    if not (is_encoded and timings and order.treatments_of("RXO")):
        timings = completed(completed(timings, schedules(order.timings)), schedules([], (orc, 7)))
    allows_substitution = None if is_encoded else lookup(head, 9, _SUBSTITUTIONS)
    return without_empty(
        resourceType="MedicationRequest",
        identifier=present(*order_numbers(order), entity_identifier(head, 15) if is_encoded else None),
        status=order_status(orc),
        intent="order",
        priority=next((schedule.priority for schedule in timings if schedule.priority), None),
        **product,
        authoredOn=authored(orc),
        requester=first_person(orc, 12) or first_person(head, 13 if is_encoded else 14),
        reasonCode=each(concept, head, fields.indication),
        statusReason=None if orc is None else concept(orc, 16),
        note=present(
            without_empty(text=joined(each(wording, head, fields.remarks))),
            *notes_of(orc, head, *treatment.all("RXR"), *treatment.all("RXC")),
        ),
        dosageInstruction=dosages(treatment, fields.dose, timings),
        dispenseRequest=without_empty(
            numberOfRepeatsAllowed=count(head, fields.refills),
            quantity=quantity(head, fields.amount, fields.amount + 1),
        ),
        substitution=None if allows_substitution is None else {"allowedBoolean": allows_substitution},
    )


def _medication(treatment: Treatment, contained: list[Json]) -> Json:
    """Return `medication[x]`. A form, strength, lot or mixture needs a Medication, which is added to `contained`."""
    head, fields = treatment.head, _PRODUCTS[treatment.head.name]
    code = concept(head, fields.code)
    if code is None and head.name == "RXO" and not head.peek(6) and head.peek(6, 2):
        code = {"text": head.text(6, 2)}  # HL7 puts an order in free text here.
    ingredients = present(*(_ingredient(rxc) for rxc in treatment.all("RXC")))
    if code is None and not ingredients:
        return {}
    strength = code and quantity(head, fields.strength, fields.strength + 1)
    if strength:
        ratio = {
            "numerator": strength,
            "denominator": quantity(head, fields.volume, fields.volume + 1) or {"value": 1},
        }
        ingredients.insert(0, {"itemCodeableConcept": code, "strength": ratio})
    details = without_empty(
        form=concept(head, fields.form),
        ingredient=ingredients,
        batch=(
            fields.lot
            and without_empty(lotNumber=head.whole(fields.lot), expirationDate=moment(head, fields.lot + 1))
        )
        or None,
    )
    if not details:
        return {"medicationCodeableConcept": code}
    medication_id = f"{head.name.lower()}-product"
    contained.append(without_empty(resourceType="Medication", id=medication_id, code=code, **details))
    display = joined(
        [code["text"]] if code else (ingredient["itemCodeableConcept"]["text"] for ingredient in ingredients),
        " + ",
    )
    return {"medicationReference": {"reference": f"#{medication_id}", "display": display}}


def _ingredient(rxc: Segment) -> Json | None:
    code = concept(rxc, 2)
    if code is None:
        return None
    amount = quantity(rxc, 3, 4)
    if rxc.peek(5):  # The product's own strength has no element besides its amount in the mixture.
        code["text"] += f" ({joined((rxc.whole(5), unit(rxc, 6).get('unit')), ' ')})"
    return without_empty(
        itemCodeableConcept=code, strength=amount and {"numerator": amount, "denominator": {"value": 1}}
    )
