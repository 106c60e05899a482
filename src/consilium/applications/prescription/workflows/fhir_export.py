"""Export a prescription as FHIR R4 MedicationRequest, MedicationDispense and Task resources.

    request = write_request(found, time_ms)       # the order, with its current status
    dispenses = write_dispenses(found)            # a Bundle of all dispensings so far
    task = write_task(found, time_ms)             # its status, its holder and the remaining quantity

`found` is the result of `client.show` for a caller who may decrypt the prescription. Resources that a doctor or
pharmacy wrote are preserved, including unknown elements. `as_xml` converts any of the results to XML.
"""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final, NamedTuple

from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.errors import BAD_DOCUMENT
from consilium.applications.prescription.formats.fhir_values import document_of
from consilium.applications.prescription.model.document import Dispense, Entry, Prescription, Text
from consilium.applications.prescription.model.last_seen import State
from consilium.applications.prescription.workflows.status_text import state_of
from consilium.client import IDENTITY_SYSTEM
from consilium.formats import encode_document as encoded, xml_of
from consilium.ledger.api import Refused

TASK_CODES: Final = "http://hl7.org/fhir/CodeSystem/task-code"
OTHER: Final = "urn:consilium:prescription"
"""The code system for concepts that have no FHIR code."""


class _StatusCodes(NamedTuple):
    """A prescription state as a MedicationRequest status, a Task status and display text."""

    request: str
    task: str
    text: str


_STATES: Final[dict[State, _StatusCodes]] = {
    "issued": _StatusCodes("active", "ready", "ready for any pharmacy"),
    "claimed": _StatusCodes("active", "in-progress", "claimed by a pharmacy"),
    "on_hold": _StatusCodes("on-hold", "on-hold", "put on hold by the prescriber"),
    "filled": _StatusCodes("completed", "completed", "dispensed in full"),
    "cancelled": _StatusCodes("cancelled", "cancelled", "it was cancelled"),
    "replaced": _StatusCodes("cancelled", "cancelled", "replaced by another prescription"),
    "over": _StatusCodes("stopped", "failed", "expired"),
}


def write_request(found: SlipStatus, time_ms: int) -> bytes:
    """Return the doctor's MedicationRequest with its status at the given block time."""
    request = dict(_original(_text(found).prescription))
    words = _STATES[state_of(found, time_ms)]
    # In FHIR, `cancelled` implies that nothing has been dispensed.
    is_begun = words.request == "cancelled" and bool(found.given)
    request["status"] = "stopped" if is_begun else words.request
    if words.request not in ("active", "completed"):
        request["statusReason"] = {"text": words.text}
    return encoded(request)


def write_dispenses(found: SlipStatus) -> bytes:
    """Return a Bundle of all dispensings, including emergency supplies. Reversed ones are `entered-in-error`."""
    prescription = _text(found).prescription
    fillings: list[tuple[bytes, list[dict[str, Any]]]] = []
    if found.note is not None:
        for entry, resources in zip(found.note.entries, found.note.resources, strict=True):
            if entry.act == "reverse":
                mine = [made for pharmacy, made in fillings if pharmacy == entry.pharmacy]
                standing = [made for made in mine if made and made[0]["status"] == "completed"]
                for one in standing[-1] if standing else []:
                    one["status"] = "entered-in-error"
            else:
                raws = [*resources, *[b""] * len(entry.dispenses)]
                made = [
                    dispense_resource(prescription, entry, *one)
                    for one in zip(entry.dispenses, raws, strict=False)
                ]
                fillings.append((entry.pharmacy, made))
    entries = [{"resource": one} for _, made in fillings for one in made]
    return encoded(
        {"resourceType": "Bundle", "type": "collection", **({"entry": entries} if entries else {})}
    )


def write_task(found: SlipStatus, time_ms: int) -> bytes:
    """Return a Task with the prescription's status at the given block time."""
    text = _text(found)
    limits = text.limits
    task: dict[str, Any] = {
        "resourceType": "Task",
        "id": text.prescription.request,
        **task_status(found, time_ms),
        "intent": "order",
        "code": {"coding": [{"system": TASK_CODES, "code": "fulfill"}]},
        "focus": {"reference": f"MedicationRequest/{text.prescription.request}"},
        "authoredOn": _instant(text.signed_ms),
        "requester": _institution(text.clinic),
        "restriction": {"period": {"start": _instant(limits.from_ms), "end": _instant(limits.until_ms - 1)}},
        "output": [
            _quantity("given", found.given or Fraction(0), limits.unit),
            _quantity("left", found.left or Fraction(0), limits.unit),
        ],
    }
    if found.state.pharmacy is not None:
        task["owner"] = _institution(found.state.pharmacy)
    return encoded(task)


def dispense_resource(
    prescription: Prescription, entry: Entry, dispense: Dispense, raw: bytes
) -> dict[str, Any]:
    """Return the pharmacy's original MedicationDispense, or rebuild it from the signed entry if it was dropped."""
    with suppress(Refused):
        originals = document_of(raw).of("MedicationDispense") if raw else []
        for one in originals:
            if one.id in ("", dispense.id):
                return one.value | {"status": "completed"}
    made: dict[str, Any] = {
        "resourceType": "MedicationDispense",
        "id": dispense.id,
        "status": "completed",
        "medicationCodeableConcept": {"text": prescription.medicine},
        "performer": [{"actor": _institution(entry.pharmacy)}],
        "authorizingPrescription": [{"reference": f"MedicationRequest/{prescription.request}"}],
        "whenHandedOver": _instant(entry.time_ms),
    }
    if dispense.amount is not None:
        made["quantity"] = {"value": dispense.amount, **({"unit": dispense.unit} if dispense.unit else {})}
    if entry.act == "supply":
        made["note"] = [{"text": "emergency supply, recorded afterwards"}]
    return made


def task_status(found: SlipStatus, time_ms: int) -> dict[str, Any]:
    """Return a Task's `status` and `businessStatus`, for which the ledger's state is enough."""
    words = _STATES[state_of(found, time_ms)]
    return {"status": words.task, "businessStatus": {"text": words.text}}


def write_all(found: SlipStatus, time_ms: int) -> bytes:
    """Return the request, the dispenses and the task in one Bundle."""
    request, dispenses, task = (
        json.loads(written, parse_float=Decimal)
        for written in (write_request(found, time_ms), write_dispenses(found), write_task(found, time_ms))
    )
    entries = [{"resource": request}, *dispenses.get("entry", []), {"resource": task}]
    return encoded({"resourceType": "Bundle", "type": "collection", "entry": entries})


def as_xml(written: bytes) -> bytes:
    """Convert a JSON resource to XML. Raises Refused `prescription.bad_document` if it has elements that are not in
    R4.
    """
    try:
        return xml_of(json.loads(written, parse_float=Decimal)).encode()
    except (KeyError, TypeError, AttributeError) as error:
        raise BAD_DOCUMENT(f"{error} is not an R4 element, so it cannot be written as XML") from None


# --- internals --------------------------------------------------------------------------------------------------------


def _text(found: SlipStatus) -> Text:
    if found.text is None:
        raise BAD_DOCUMENT("the caller is not allowed to read the prescription")
    return found.text


def _original(prescription: Prescription) -> dict[str, Any]:
    """Return the MedicationRequest from the doctor's document."""
    found = document_of(prescription.bundle).of("MedicationRequest")
    named = [one for one in found if one.id == prescription.request]
    if not found:
        raise BAD_DOCUMENT("it has no MedicationRequest")
    return (named or found)[0].value


def _quantity(name: str, amount: Fraction, unit: str) -> dict[str, Any]:
    value = round(Decimal(amount.numerator) / amount.denominator, 6).normalize()
    quantity = {"value": value + 0 if value else 0, **({"unit": unit} if unit else {})}
    return {"type": {"coding": [{"system": OTHER, "code": name}], "text": name}, "valueQuantity": quantity}


def _institution(identity: bytes) -> dict[str, Any]:
    return {"identifier": {"system": IDENTITY_SYSTEM, "value": identity.hex()}}


def _instant(time_ms: int) -> str:
    return (
        datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    )
