"""Convert medications, their orders and dispenses, and immunizations."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.cda import quantities, statements
from consilium.ingest.readers.cda.builder import Builder, NarrativeOnlyError, NotConvertedError
from consilium.ingest.readers.cda.concepts import codes, concept, identifiers, party, product_concept
from consilium.ingest.readers.cda.dosage import dosage, instructions
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.regimens import regimen
from consilium.ingest.readers.cda.schedules import identifying_timing, span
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
    dosage_fields, effective_time = dosage(node, product.get("text", ""), builder.times), span(node)
    course = regimen(node, dosage_fields, product.get("text", ""), builder.times, is_dated=mood != "EVN")
    identifying_dosage = dosage_fields | {"timing": identifying_timing(node)}
    supplies = [
        supply
        for supply in statements.inner_statements(node)
        if supply.name == "supply" and supply.peek("negationInd") != "true"
    ]
    orders = [supply for supply in supplies if supply.peek("moodCode") in INTENTS]
    author = node.child("author")
    common_fields = {
        "identifier": identifiers(node),
        "medicationCodeableConcept": product,
        "subject": builder.patient,
        "reasonCode": statements.reasons(node),
        "note": [*statements.notes(node, own_text=False), *statements.details(node)],
    }
    if mood == "EVN":
        status = _status(builder, node, _STATEMENT_STATUSES)
        resource = {
            "resourceType": "MedicationStatement",
            "status": "not-taken" if is_negated and status != "entered-in-error" else status,
            **common_fields,
            **builder.times.choice("effective", effective_time),
            "dateAsserted": builder.times.point(author.child("time")),
            "informationSource": party(author.child("assignedAuthor")),
            "dosage": [identifying_dosage],
        }
        if effective_time.child("low") or len(course.dosages) > 1:
            resource["effectivePeriod"] = course.period
            resource.pop("effectiveDateTime", None)
        for order in orders:
            if _is_same_product(order, node):
                resource["note"].append({"text": instructions(order)})
                order.explain(
                    "a MedicationStatement has no place for the prescription's quantity and refills",
                    is_clinical=False,
                )
    elif mood in INTENTS:
        author = author or (orders[0].child("author") if orders else author)
        resource = {
            "resourceType": "MedicationRequest",
            "status": _status(builder, node, _ORDER_STATUSES),
            "intent": "order" if orders else INTENTS[mood],
            "doNotPerform": is_negated or None,
            **common_fields,
            "authoredOn": builder.times.point(author.child("time")),
            "requester": party(author.child("assignedAuthor")),
            "dosageInstruction": [identifying_dosage],
        }
        if orders and _is_same_product(orders[0], node):
            order = orders[0]
            resource["dispenseRequest"] = _dispense_request(builder, order)
            resource["note"] = [*common_fields["note"], {"text": instructions(order)}]
    else:
        raise NotConvertedError(f"the mood {mood} has no mapping for a medication")
    # The steps do not affect the id, so that a changed taper is a new version of the same entry.
    steps = {"dosage" if mood == "EVN" else "dosageInstruction": course.dosages}
    reference = builder.add(
        resource, product.get("coding") or product, stated_start(effective_time), extra=steps
    )
    for supply in supplies:
        if supply not in orders:
            with builder.attempt(supply):
                dispense(builder, supply, product)
    return reference


def dispense(builder: Builder, node: Node, ordered_product: Json) -> Json:
    """Add a MedicationDispense. `ordered_product` is the medication, unless the supply names its own."""
    statements.require_event(node)
    product = _product(node, "product") or ordered_product
    if not product or statements.is_negated(node):
        raise NotConvertedError("it names no medication that was dispensed")
    effective_time = node.child("effectiveTime")
    node.child("repeatNumber").explain("it only numbers the fill", is_clinical=False)
    resource = {
        "resourceType": "MedicationDispense",
        "identifier": identifiers(node),
        "status": statements.status(node, _DISPENSE_STATUSES) or "unknown",
        "medicationCodeableConcept": product,
        "subject": builder.patient,
        "performer": [{"actor": party(performer)} for performer in node.children("performer/assignedEntity")],
        "quantity": quantities.quantity(node.child("quantity")),
        "whenHandedOver": builder.times.start(effective_time)
        or builder.times.point(effective_time.child("high")),
        "note": statements.notes(node),
    }
    return builder.add(
        resource,
        product.get("coding") or product,
        stated_start(effective_time) or effective_time.child("high").peek("value"),
    )


def immunization(builder: Builder, node: Node) -> Json:
    """Add an Immunization. A negated entry says that the vaccine was not given."""
    vaccine, product = _product(node, "consumable"), node.child("consumable/manufacturedProduct")
    status = statements.status(node, _IMMUNIZATION_STATUSES)
    if statements.is_negated(node) and status != "entered-in-error":
        status = "not-done"
    if (
        not vaccine
        and status == "not-done"
        and product.child("manufacturedMaterial/code").peek("nullFlavor") == "NA"
    ):
        raise NarrativeOnlyError("it only says that no vaccine was given")
    if not vaccine or status is None:
        raise NotConvertedError("it does not say which vaccine was given, or whether it was")
    refusals = related(node, _REFUSAL)[:1]
    reason = concept(refusals[0].child("code")) if refusals else {}
    occurrence_time = builder.times.start(span(node))
    if span(node).child("high").peek("value") == stated_start(span(node)):
        span(node).child("high").take("value")
    resource = {
        "resourceType": "Immunization",
        "identifier": identifiers(node),
        "status": status,
        "statusReason": reason,
        "vaccineCode": vaccine,
        "patient": builder.patient,
        **({"occurrenceDateTime": occurrence_time} if occurrence_time else {"occurrenceString": "unknown"}),
        "manufacturer": {"display": product.child("manufacturerOrganization/name").take_text()},
        "lotNumber": product.child("manufacturedMaterial/lotNumberText").take_text(),
        "site": concept(node.child("approachSiteCode")),
        "route": concept(node.child("routeCode")),
        "doseQuantity": quantities.quantity(node.child("doseQuantity")),
        "performer": [{"actor": party(performer)} for performer in node.children("performer/assignedEntity")],
        "note": [
            *statements.notes(node, [vaccine.get("text")]),
            {"text": instructions(node)},
            *statements.details(node),
        ],
        "reasonCode": statements.reasons(node),
    }
    if node.child("code").peek("code") == "IMMUNIZ":
        node.child("code").take_all()
    return builder.add(resource, vaccine.get("coding") or vaccine, stated_start(span(node)))


def _product(node: Node, role: str) -> Json:
    material = node.child(f"{role}/{_MATERIAL}") or node.child(
        f"{role}/manufacturedProduct/manufacturedLabeledDrug"
    )
    return product_concept(material)


def _is_same_product(supply: Node, node: Node) -> bool:
    """Return whether a supply is of the entry's own medication, and if so mark its product as used."""
    code = supply.child(f"product/{_MATERIAL}/code")
    if code.peek("code") not in ("", node.child(f"consumable/{_MATERIAL}/code").peek("code")):
        return False
    if code.peek("code") or codes(code) & codes(node.child(f"consumable/{_MATERIAL}/code")):
        supply.child(f"product/{_MATERIAL}").explain("it repeats the entry's medication", is_clinical=False)
    return True


def _status(builder: Builder, node: Node, statuses: dict[str, str]) -> str:
    """Return the status, preferring a status observation.

    Before C-CDA 2, many systems wrote `completed` on every entry. It is believed only if the medication has ended.
    """
    effective_time = span(node)
    if node.child("statusCode").peek("code") != "nullified" and (
        observed_status := statements.observed_status(node, _OBSERVED_STATUSES)
    ):
        return observed_status
    if node.child("statusCode").peek("code") == "completed" and builder.times.ends_later(effective_time):
        node.child("statusCode").explain(
            "the entry is complete, but the medication ends later", is_clinical=False
        )
        return "active"
    is_open = bool(effective_time.child("low")) and not has_ended(effective_time)
    is_recent = any(template_id.peek("extension") for template_id in node.children("templateId"))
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
