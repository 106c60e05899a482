"""Convert medications, their orders and dispenses, and immunizations."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.cda import quantities, statements
from consilium.ingest.readers.cda.builder import Builder, NotConvertedError
from consilium.ingest.readers.cda.concepts import concept, identifiers, named, party
from consilium.ingest.readers.cda.dosage import dosage, instructions, span
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.statements import INTENTS, REQUEST_STATUSES, related, take_frame, templates
from consilium.ingest.readers.cda.times import has_ended, stated_start
from consilium.ingest.readers.converted import Json

_MATERIAL: Final = "manufacturedProduct/manufacturedMaterial"
_OBSERVED_STATUSES: Final = {
    "55561003": "active",
    "421139008": "on-hold",
    "73425007": "completed",
    "392521001": "completed",
}
_STATEMENT_STATUSES: Final = {
    **REQUEST_STATUSES,
    "new": "intended",
    "aborted": "stopped",
    "cancelled": "stopped",
}
_ORDER_STATUSES: Final = {
    **REQUEST_STATUSES,
    "ordered": "active",
    "aborted": "stopped",
    "cancelled": "cancelled",
}
_DISPENSE_STATUSES: Final = {
    "completed": "completed",
    "active": "in-progress",
    "aborted": "stopped",
    "cancelled": "cancelled",
    "nullified": "entered-in-error",
}
_IMMUNIZATION_STATUSES: Final = {
    "completed": "completed",
    "aborted": "not-done",
    "cancelled": "not-done",
    "nullified": "entered-in-error",
}
_REFUSAL: Final = templates(ccda="53")


def medication(builder: Builder, node: Node) -> Json:
    """Add a MedicationStatement for what is taken, or a MedicationRequest for what is intended, with its supplies."""
    product = _product(node, "consumable")
    if not product:
        raise NotConvertedError("it names no medication")
    mood, is_negated = node.take("moodCode") or "EVN", statements.is_negated(node)
    how, when = dosage(node, product.get("text", "")), span(node)
    supplies = [
        one
        for one in statements.inner_statements(node)
        if one.name == "supply" and one.peek("negationInd") != "true"
    ]
    orders = [one for one in supplies if one.peek("moodCode") in INTENTS]
    author = node.child("author")
    shared = {
        "identifier": identifiers(node),
        "medicationCodeableConcept": product,
        "subject": builder.patient,
        "reasonCode": statements.reasons(node),
        "note": statements.notes(node, own_text=False),
    }
    if mood == "EVN":
        status = _status(node, when, _STATEMENT_STATUSES)
        value = {
            "resourceType": "MedicationStatement",
            "status": "not-taken" if is_negated and status != "entered-in-error" else status,
            **shared,
            **builder.times.choice("effective", when),
            "dateAsserted": builder.times.point(author.child("time")),
            "informationSource": party(author.child("assignedAuthor")),
            "dosage": [how],
        }
        if "effectiveDateTime" in value and when.child("low"):
            value["effectivePeriod"] = builder.times.period(when)
            del value["effectiveDateTime"]
    elif mood in INTENTS:
        how["timing"]["repeat"]["boundsPeriod"] = builder.times.period(when)
        author = author or (orders[0].child("author") if orders else author)
        value = {
            "resourceType": "MedicationRequest",
            "status": _status(node, when, _ORDER_STATUSES),
            "intent": "order" if orders else INTENTS[mood],
            "doNotPerform": is_negated or None,
            **shared,
            "authoredOn": builder.times.point(author.child("time")),
            "requester": party(author.child("assignedAuthor")),
            "dosageInstruction": [how],
        }
        if orders and _is_same_product(orders[0], node):
            order = orders[0]
            value["dispenseRequest"] = _dispense_request(builder, order)
            value["note"] = [*shared["note"], {"text": instructions(order)}]
    else:
        raise NotConvertedError(f"the mood {mood} has no mapping for a medication")
    reference = builder.add(value, product.get("coding") or product, stated_start(when))
    for one in supplies:
        if one not in orders:
            with builder.attempt(one):
                dispense(builder, one, product)
        elif mood == "EVN" and _is_same_product(one, node):
            _describe_order(one)
    return reference


def dispense(builder: Builder, node: Node, ordered: Json) -> Json:
    """Add a MedicationDispense. `ordered` is the medication, unless the supply names its own."""
    statements.require_event(node)
    product = _product(node, "product") or ordered
    if not product or statements.is_negated(node):
        raise NotConvertedError("it names no medication that was dispensed")
    when = node.child("effectiveTime")
    value = {
        "resourceType": "MedicationDispense",
        "identifier": identifiers(node),
        "status": statements.status(node, _DISPENSE_STATUSES) or "unknown",
        "medicationCodeableConcept": product,
        "subject": builder.patient,
        "performer": [{"actor": party(one)} for one in node.children("performer/assignedEntity")],
        "quantity": quantities.quantity(node.child("quantity")),
        "whenHandedOver": builder.times.start(when) or builder.times.point(when.child("high")),
        "note": statements.notes(node),
    }
    return builder.add(
        value, product.get("coding") or product, stated_start(when) or when.child("high").peek("value")
    )


def immunization(builder: Builder, node: Node) -> Json:
    """Add an Immunization. A negated entry says that the vaccine was not given."""
    vaccine, product = _product(node, "consumable"), node.child("consumable/manufacturedProduct")
    status = statements.status(node, _IMMUNIZATION_STATUSES)
    if statements.is_negated(node) and status != "entered-in-error":
        status = "not-done"
    if not vaccine or status is None:
        raise NotConvertedError("it does not say which vaccine was given, or whether it was")
    refusals = related(node, _REFUSAL)[:1]
    reason = concept(refusals[0].child("code")) if refusals else {}
    when = builder.times.start(span(node))
    value = {
        "resourceType": "Immunization",
        "identifier": identifiers(node),
        "status": status,
        "statusReason": reason,
        "vaccineCode": vaccine,
        "patient": builder.patient,
        **({"occurrenceDateTime": when} if when else {"occurrenceString": "unknown"}),
        "manufacturer": {"display": product.child("manufacturerOrganization/name").take_text()},
        "lotNumber": product.child("manufacturedMaterial/lotNumberText").take_text(),
        "site": concept(node.child("approachSiteCode")),
        "route": concept(node.child("routeCode")),
        "doseQuantity": quantities.quantity(node.child("doseQuantity")),
        "performer": [{"actor": party(one)} for one in node.children("performer/assignedEntity")],
        "note": [*statements.notes(node, [vaccine.get("text")]), {"text": instructions(node)}],
        "reasonCode": statements.reasons(node),
    }
    if node.child("code").peek("code") == "IMMUNIZ":
        node.child("code").take_all()
    return builder.add(value, vaccine.get("coding") or vaccine, stated_start(span(node)))


def _product(node: Node, role: str) -> Json:
    material = node.child(f"{role}/{_MATERIAL}") or node.child(
        f"{role}/manufacturedProduct/manufacturedLabeledDrug"
    )
    return named(material)


def _is_same_product(supply: Node, node: Node) -> bool:
    """Return whether a supply is of the entry's own medication, and if so mark its product as used."""
    code = supply.child(f"product/{_MATERIAL}/code")
    if code.peek("code") not in ("", node.child(f"consumable/{_MATERIAL}/code").peek("code")):
        return False
    if code.peek("code"):
        supply.child(f"product/{_MATERIAL}").explain("it repeats the entry's medication", is_clinical=False)
    return True


def _status(node: Node, when: Node, statuses: dict[str, str]) -> str:
    """Return the status, preferring a status observation.

    Before C-CDA 2, many systems wrote `completed` on every entry. It is believed only if the medication has an end.
    """
    if node.child("statusCode").peek("code") != "nullified" and (
        observed := statements.observed_status(node, _OBSERVED_STATUSES)
    ):
        return observed
    is_open = bool(when.child("low")) and not has_ended(when)
    is_recent = any(one.peek("extension") for one in node.children("templateId"))
    if node.child("statusCode").peek("code") == "completed" and is_open and not is_recent:
        node.child("statusCode").explain(
            "the entry is complete, but the medication has no end", is_clinical=False
        )
        return "unknown"
    return statements.status(node, statuses) or "unknown"


def _dispense_request(builder: Builder, order: Node) -> Json:
    take_frame(order)
    # CDA counts all fills, and FHIR only those after the first.
    fills = quantities.count(order.child("repeatNumber"))
    return {
        "validityPeriod": builder.times.period(order.child("effectiveTime")),
        "numberOfRepeatsAllowed": None if fills is None else max(fills - 1, 0),
        "quantity": quantities.quantity(order.child("quantity")),
    }


def _describe_order(order: Node) -> None:
    order.explain(
        "a MedicationStatement has no place for the prescription's quantity and refills", is_clinical=False
    )
    for one in statements.inner_statements(order):
        one.explain("a MedicationStatement has no place for the prescription's instructions")
