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
from consilium.ledger.api import Refused

PACK: Final = "urn:consilium:pack"
"""The extension that holds the patient's receipt for a pack, which is used to check for recalls."""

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
    typed = _AMOUNT.fullmatch(text.strip())
    if typed is None or not Decimal(typed[1].replace(",", ".")):
        raise Refused("cli.bad_value", f"{text[:80]!r}: give a quantity such as 20, 20 capsules or 2.5 ml")
    if _THOUSANDS.fullmatch(typed[1]):
        whole = re.sub("[.,]", "", typed[1])
        raise Refused("cli.bad_value", f"{text[:80]!r}: is that {whole}? Write it without a point or comma")
    return Amount(Decimal(typed[1].replace(",", ".")), (typed[2] or "").strip())


def counted(amount: Amount) -> tuple[Decimal | None, str]:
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
    """The patient's id on the ledger, through which their export and erasure find the prescription."""


def request(order: Order, doctor: str, written: datetime) -> bytes:
    """Build a Bundle with the MedicationRequest for an order."""
    supply: dict[str, Any] = {
        "quantity": _quantity(order.amount),
        "numberOfRepeatsAllowed": order.refills,
    }
    if order.every_days:
        days = {"value": order.every_days, "unit": "day", "system": "http://unitsofmeasure.org", "code": "d"}
        supply["dispenseInterval"] = days
    asked: dict[str, Any] = {
        "resourceType": "MedicationRequest",
        "id": str(uuid.uuid4()),
        "status": "active",
        "intent": "order",
        "medicationCodeableConcept": concept(order.medicine, () if order.code is None else (order.code,)),
        "subject": {"display": order.patient},
        "authoredOn": written.isoformat(timespec="seconds"),
        "requester": {"display": doctor},
        "dispenseRequest": supply,
        "substitution": {"allowedBoolean": order.may_substitute},
    }
    if order.account is not None:
        asked["subject"]["identifier"] = {"system": "urn:consilium:person", "value": order.account.hex()}
    if order.directions:
        asked["dosageInstruction"] = [{"text": order.directions}]
    return _bundle(asked)


def dispense(
    prescription: Prescription | None, given: Amount | None, handed_over: datetime, event: str = ""
) -> Dispense:
    """Build a dispense for a quantity, or for all that is available if `given` is None.

    If `event` is given, the id is derived from it, so that a repeated command is recognised as a duplicate.
    """
    products = () if prescription is None else prescription.products
    medicine = AS_PRESCRIBED if prescription is None else prescription.medicine
    gave: dict[str, Any] = {
        "resourceType": "MedicationDispense",
        "id": str(uuid.uuid5(uuid.NAMESPACE_OID, f"{event}/{given}") if event else uuid.uuid4()),
        "status": "completed",
        "medicationCodeableConcept": concept(medicine, products),
        "whenHandedOver": handed_over.isoformat(timespec="seconds"),
    }
    if prescription is not None:
        gave["authorizingPrescription"] = [{"reference": f"MedicationRequest/{prescription.request}"}]
    if given is not None:
        gave["quantity"] = _quantity(given)
    value, unit = (None, "") if given is None else counted(given)
    return Dispense(
        id=gave["id"],
        products=products,
        amount=value,
        unit=unit,
        resource=json.dumps(gave, ensure_ascii=False).encode(),
    )


def with_packs(dispense: Dispense, notes: Sequence[str]) -> Dispense:
    """Add the patient's pack receipts to a dispense. Raises Refused `cli.bad_value` if its resource is XML."""
    try:
        resource = json.loads(dispense.resource)
    except ValueError:
        raise Refused("cli.bad_value", "packs can be added only to a MedicationDispense in JSON") from None
    added = [{"url": PACK, "valueString": note} for note in notes]
    resource["extension"] = [*resource.get("extension", ()), *added]
    return msgspec.structs.replace(dispense, resource=json.dumps(resource, ensure_ascii=False).encode())


def _bundle(resource: Mapping[str, Any]) -> bytes:
    entry = {"fullUrl": f"urn:uuid:{resource['id']}", "resource": resource}
    value = {"resourceType": "Bundle", "type": "collection", "entry": [entry]}
    return json.dumps(value, ensure_ascii=False, indent=1).encode()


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
