"""Add what the institution knows to an order before it is drafted, because a pharmacy cannot resolve its references."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from consilium.appkit import Context, hooks, sensitivity
from consilium.applications.prescription.formats import display, typed_orders
from consilium.applications.prescription.routes import messages
from consilium.applications.prescription.routes.ordering import find_refill_request
from consilium.applications.prescription.workflows.dispense_entries import DECLINED_TAG
from consilium.client import IDENTITY_SYSTEM
from consilium.contracts.api import classes
from consilium.formats import encode_document, values
from consilium.ledger.api import Refused


async def completed(
    context: Context, parameters: messages.Parameters, prescriber: bytes
) -> Mapping[str, Any]:
    """Return the document of a `$draft` request with the details that the signed prescription needs."""
    document, is_for_chart = dict(parameters.require("request")), parameters.get("chart")
    if parameters.get("declined"):
        if is_for_chart:
            raise messages.invalid("declined", "cannot be true together with `chart`")
        document = _declined(document)
    is_single = document.get("resourceType") == "MedicationRequest" and isinstance(
        document.get("subject"), dict
    )
    patient = await context.account(document["subject"]) if is_single else None
    if (thread_id := parameters.get("message")) is not None:
        if patient is None:
            raise messages.invalid(
                "message", "needs one MedicationRequest whose subject refers to a chart", 422
            )
        if (await find_refill_request(context, patient, thread_id)).is_confidential:
            document = _with_meta(document, "security", sensitivity.security_labels([classes.RESTRICTED]))
    if patient is None:
        return document
    if "requester" not in document and prescriber == context.caller.person and not context.caller.is_service:
        document |= {"requester": {"display": context.caller.name}} if context.caller.name else {}
    if is_for_chart and "encounter" not in document:
        for find_encounter in hooks.OPEN_ENCOUNTER.providers():
            if encounter := await find_encounter(context.database, patient, prescriber):
                document["encounter"] = dict(encounter)
    return await _with_patient(context, document, patient, is_for_chart=bool(is_for_chart))


async def _with_patient(
    context: Context, request: dict[str, Any], patient: bytes, *, is_for_chart: bool
) -> dict[str, Any]:
    """Add the patient's name and date of birth. The subject gets the account if it is for the chart or loses its id."""
    person = await _person(context, patient, may_read_chart=is_for_chart)
    subject = {**({"display": person.name} if person.name else {}), **request["subject"]}
    if is_for_chart or person.born:
        subject.setdefault("identifier", {"system": IDENTITY_SYSTEM, "value": patient.hex()})
    request = {**request, "subject": subject}
    if not person.born or values.text(subject.get("reference")).startswith("#"):
        return request
    return typed_orders.with_birth_date(request, person.born)


async def _person(context: Context, patient: bytes, *, may_read_chart: bool) -> display.Person:
    """Return the institution's own demographics, or else those that another institution has recorded in the chart."""
    person = display.Person(
        (await context.names([patient])).get(patient, ""), await context.birth_date(patient) or ""
    )
    if may_read_chart and not person.name:
        with suppress(Refused):  # The order is valid without them.
            for resource in await context.chart(patient, "Patient"):
                request = {"resourceType": "MedicationRequest", "subject": {"reference": "#patient"}}
                raw = encode_document({**request, "contained": [{**resource, "id": "patient"}]})
                if (recorded_person := display.person_in(raw, "MedicationRequest")).name:
                    return recorded_person
    return person


def _declined(resource: dict[str, Any]) -> dict[str, Any]:
    """Tag a MedicationRequest, or each one in a Bundle, so that no pharmacy reveals it by filing a dispense."""
    if resource.get("resourceType") == "MedicationRequest":
        return _with_meta(resource, "tag", [{"system": DECLINED_TAG[0], "code": DECLINED_TAG[1]}])
    entries = [
        {**entry, "resource": _declined(entry["resource"])}
        if isinstance(entry.get("resource"), dict)
        else entry
        for entry in values.parts(resource.get("entry"))
    ]
    return {**resource, "entry": entries} if entries else resource


def _with_meta(resource: dict[str, Any], name: str, codings: list[dict[str, str]]) -> dict[str, Any]:
    meta = next(iter(values.parts(resource.get("meta"))), {})
    other_codings = [coding for coding in values.parts(meta.get(name)) if coding not in codings]
    return {**resource, "meta": {**meta, name: [*other_codings, *codings]}}
