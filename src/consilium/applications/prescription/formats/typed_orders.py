"""Build FHIR MedicationRequest and MedicationDispense resources from what a prescriber or pharmacist types."""

from __future__ import annotations

import json
import re
import uuid
from collections.abc import Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any, Final, NamedTuple

import msgspec

from consilium.applications.prescription.formats.fhir_values import amount_of, member_of
from consilium.applications.prescription.model.document import AS_PRESCRIBED, Dispense, Prescription
from consilium.formats import values
from consilium.ledger.api import Refused

PACK: Final = "urn:consilium:pack"
"""The extension that holds the patient's receipt for a pack, which is used to check for recalls."""

_PATIENT_ID: Final = "prescription-subject"
_AMOUNT: Final = re.compile(r"([0-9]{1,9}(?:[.,][0-9]{1,4})?)\s*([^\s\d]\D{0,40})?")
_THOUSANDS: Final = re.compile(r"[1-9][0-9]{0,2}[.,][0-9]{3}")


class Amount(NamedTuple):
    """A quantity with an optional unit. An empty unit means the prescription's unit."""

    value: Decimal
    unit: str = ""

    def __str__(self) -> str:
        return f"{self.value:f} {self.unit}".strip()


def amount(text: str) -> Amount:
    """Parse a quantity such as `20`, `20 capsules`, `2.5 ml` or `2,5ml`. Raises Refused `cli.bad_value`."""
    match = _AMOUNT.fullmatch(text.strip())
    if match is None or not Decimal(match[1].replace(",", ".")):
        raise Refused("cli.bad_value", f"{text[:80]!r}: give a quantity such as 20, 20 capsules or 2.5 ml")
    if _THOUSANDS.fullmatch(match[1]):
        digits = re.sub("[.,]", "", match[1])
        raise Refused("cli.bad_value", f"{text[:80]!r}: is that {digits}? Write it without a point or comma")
    return Amount(Decimal(match[1].replace(",", ".")), (match[2] or "").strip())


def normalise_amount(amount: Amount) -> tuple[Decimal | None, str]:
    """Normalise a quantity's unit, so that `20 Kapseln` becomes 20 capsules and `0.1 l` becomes 100 mL."""
    return amount_of(member_of(_quantity(amount), "amount"))


class Order(NamedTuple):
    """A typed order for one medicine. `code` is `system|code` or None, and `amount` is the quantity for each fill."""

    medicine: str
    code: str | None
    amount: Amount
    refills: int
    every_days: int
    patient: str
    directions: str | None
    may_substitute: bool
    account: bytes | None = None
    """The patient's id on the ledger. It lets a data export or an erasure for that patient find the prescription."""
    born: str = ""
    """The patient's date of birth, by which a pharmacist tells namesakes apart."""
    dosage: Sequence[Mapping[str, Any]] = ()
    """FHIR Dosage elements, which replace `directions`."""
    note: str = ""


def request(order: Order, doctor_name: str, authored_on: datetime) -> bytes:
    """Build a Bundle with the MedicationRequest for an order."""
    dispense_request: dict[str, Any] = {
        "quantity": _quantity(order.amount),
        "numberOfRepeatsAllowed": order.refills,
    }
    if order.every_days:
        interval = {
            "value": order.every_days,
            "unit": "day",
            "system": "http://unitsofmeasure.org",
            "code": "d",
        }
        dispense_request["dispenseInterval"] = interval
    medication_request: dict[str, Any] = {
        "resourceType": "MedicationRequest",
        "id": str(uuid.uuid4()),
        "status": "active",
        "intent": "order",
        "medicationCodeableConcept": concept(order.medicine, () if order.code is None else (order.code,)),
        "subject": {"display": order.patient},
        "authoredOn": authored_on.isoformat(timespec="seconds"),
        "requester": {"display": doctor_name},
        "dispenseRequest": dispense_request,
        "substitution": {"allowedBoolean": order.may_substitute},
    }
    if order.account is not None:
        medication_request["subject"]["identifier"] = {
            "system": "urn:consilium:person",
            "value": order.account.hex(),
        }
    if order.dosage or order.directions:
        medication_request["dosageInstruction"] = list(order.dosage) or [{"text": order.directions}]
    if order.note:
        medication_request["note"] = [{"text": order.note}]
    return _bundle(with_birth_date(medication_request, order.born) if order.born else medication_request)


def with_birth_date(medication_request: Mapping[str, Any], born: str) -> dict[str, Any]:
    """Make a request's subject refer to a contained Patient with this date of birth, which any pharmacy can read."""
    subject = medication_request["subject"]
    patient: dict[str, Any] = {"resourceType": "Patient", "id": _PATIENT_ID, "birthDate": born}
    if subject.get("display"):
        patient["name"] = [{"text": subject["display"]}]
    return {
        **medication_request,
        "contained": [*values.parts(medication_request.get("contained")), patient],
        "subject": {**subject, "reference": f"#{_PATIENT_ID}"},
    }


def dispense(
    prescription: Prescription | None, quantity: Amount | None, handover_time: datetime, event_id: str = ""
) -> Dispense:
    """Build a dispense for a quantity, or for all that is available if `quantity` is None.

    If `event_id` is given, the dispense's id is derived from it, so that a repeated command is recognised as a
    duplicate.
    """
    products = () if prescription is None else prescription.products
    medicine = AS_PRESCRIBED if prescription is None else prescription.medicine
    resource: dict[str, Any] = {
        "resourceType": "MedicationDispense",
        "id": str(uuid.uuid5(uuid.NAMESPACE_OID, f"{event_id}/{quantity}") if event_id else uuid.uuid4()),
        "status": "completed",
        "medicationCodeableConcept": concept(medicine, products),
        "whenHandedOver": handover_time.isoformat(timespec="seconds"),
    }
    if prescription is not None:
        resource["authorizingPrescription"] = [{"reference": f"MedicationRequest/{prescription.request}"}]
    if quantity is not None:
        resource["quantity"] = _quantity(quantity)
    value, unit = (None, "") if quantity is None else normalise_amount(quantity)
    return Dispense(
        id=resource["id"],
        products=products,
        amount=value,
        unit=unit,
        resource=json.dumps(resource, ensure_ascii=False).encode(),
    )


def with_packs(dispense: Dispense, receipts: Sequence[str]) -> Dispense:
    """Add the patient's pack receipts to a dispense. Raises Refused `cli.bad_value` if its resource is XML."""
    try:
        resource = json.loads(dispense.resource)
    except ValueError:
        raise Refused("cli.bad_value", "packs can be added only to a MedicationDispense in JSON") from None
    extensions = [{"url": PACK, "valueString": receipt} for receipt in receipts]
    resource["extension"] = [*resource.get("extension", ()), *extensions]
    return msgspec.structs.replace(dispense, resource=json.dumps(resource, ensure_ascii=False).encode())


def _bundle(resource: Mapping[str, Any]) -> bytes:
    entry = {"fullUrl": f"urn:uuid:{resource['id']}", "resource": resource}
    bundle = {"resourceType": "Bundle", "type": "collection", "entry": [entry]}
    return json.dumps(bundle, ensure_ascii=False, indent=1).encode()


def concept(text: str, codes: Sequence[str]) -> dict[str, Any]:
    """Return a CodeableConcept for a name and codes in the form `system|code`."""
    coding = []
    for code in codes:
        system, _, value = code.rpartition("|")
        coding.append({"system": system, "code": value} if system else {"code": value})
    return {name: value for name, value in (("text", text), ("coding", coding)) if value}


def _quantity(amount: Amount) -> dict[str, Any]:
    value = int(amount.value) if amount.value == amount.value.to_integral_value() else float(amount.value)
    return {"value": value, "unit": amount.unit} if amount.unit else {"value": value}
