"""A prescription of this network as other systems read it: MedicationRequest, MedicationDispense and Task of FHIR R4.

    request = write_request(found, time_ms)       # what was prescribed, with its state
    dispenses = write_dispenses(found)            # a Bundle of what was given so far
    task = write_task(found, time_ms)             # where it stands, who holds it, what is left

`found` is what `client.show` returns to somebody who may read the sealed text. What a doctor or a pharmacy wrote stays
as it was, members included that nobody here knows. `as_xml` writes any of these as XML.
"""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final, NamedTuple

from consilium.applications.prescription.client import Found
from consilium.applications.prescription.errors import BAD_DOCUMENT
from consilium.applications.prescription.formats.fhir_values import document_of
from consilium.applications.prescription.model.document import Dispense, Entry, Prescription, Text
from consilium.applications.prescription.workflows.status_text import State, state_of
from consilium.client import IDENTITY_SYSTEM
from consilium.formats import encode_document as encoded, xml_of
from consilium.ledger.api import Refused

TASK_CODES: Final = "http://hl7.org/fhir/CodeSystem/task-code"
OTHER: Final = "urn:consilium:prescription"
"""For words that FHIR has no code for."""


class _Words(NamedTuple):
    """A state in the words of a MedicationRequest and of a Task, and for people."""

    request: str
    task: str
    text: str


_STATES: Final[dict[State, _Words]] = {
    "issued": _Words("active", "ready", "ready for any pharmacy"),
    "claimed": _Words("active", "in-progress", "a pharmacy is at work on it"),
    "on_hold": _Words("on-hold", "on-hold", "the doctor stopped it for now"),
    "filled": _Words("completed", "completed", "everything was given"),
    "cancelled": _Words("cancelled", "cancelled", "it was cancelled"),
    "replaced": _Words("cancelled", "cancelled", "another prescription took its place"),
    "over": _Words("stopped", "failed", "its last day is over"),
}


def write_request(found: Found, time_ms: int) -> bytes:
    """The MedicationRequest as the doctor wrote it, with the state that it has at a block time."""
    request = dict(_original(_text(found).prescription))
    words = _STATES[state_of(found, time_ms)]
    # FHIR's `cancelled` says that nothing was given before.
    is_begun = words.request == "cancelled" and bool(found.given)
    request["status"] = "stopped" if is_begun else words.request
    if words.request not in ("active", "completed"):
        request["statusReason"] = {"text": words.text}
    return encoded(request)


def write_dispenses(found: Found) -> bytes:
    """A Bundle with a MedicationDispense for all that was given, also in emergencies; what was taken back is there as
    entered in error."""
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
                    _dispense(prescription, entry, *one) for one in zip(entry.dispenses, raws, strict=False)
                ]
                fillings.append((entry.pharmacy, made))
    entries = [{"resource": one} for _, made in fillings for one in made]
    return encoded(
        {"resourceType": "Bundle", "type": "collection", **({"entry": entries} if entries else {})}
    )


def write_task(found: Found, time_ms: int) -> bytes:
    """Where the prescription stands at a block time."""
    text = _text(found)
    limits, words = text.limits, _STATES[state_of(found, time_ms)]
    task: dict[str, Any] = {
        "resourceType": "Task",
        "id": text.prescription.request,
        "status": words.task,
        "businessStatus": {"text": words.text},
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


def write_all(found: Found, time_ms: int) -> bytes:
    """All three in one Bundle."""
    request, dispenses, task = (
        json.loads(written, parse_float=Decimal)
        for written in (write_request(found, time_ms), write_dispenses(found), write_task(found, time_ms))
    )
    entries = [{"resource": request}, *dispenses.get("entry", []), {"resource": task}]
    return encoded({"resourceType": "Bundle", "type": "collection", "entry": entries})


def as_xml(written: bytes) -> bytes:
    """The same resource as XML. Raises Refused `prescription.bad_document` where it has members that are not in R4."""
    try:
        return xml_of(json.loads(written, parse_float=Decimal)).encode()
    except (KeyError, TypeError, AttributeError) as error:
        raise BAD_DOCUMENT(f"{error} is not in R4, so it has no XML") from None


# --- inside ---------------------------------------------------------------------------------------------------------


def _text(found: Found) -> Text:
    if found.text is None:
        raise BAD_DOCUMENT("this reader is not given the sealed text")
    return found.text


def _original(prescription: Prescription) -> dict[str, Any]:
    """The MedicationRequest in the doctor's document."""
    found = document_of(prescription.bundle).of("MedicationRequest")
    named = [one for one in found if one.id == prescription.request]
    if not found:
        raise BAD_DOCUMENT("it has no MedicationRequest")
    return (named or found)[0].value


def _dispense(prescription: Prescription, entry: Entry, dispense: Dispense, raw: bytes) -> dict[str, Any]:
    """As the pharmacy wrote it; from what it signed, where that is not there any more."""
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
        made["note"] = [{"text": "given in an emergency, and reported afterwards"}]
    return made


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
