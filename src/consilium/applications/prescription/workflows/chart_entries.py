"""Build the resources that a patient who agrees gets in their chart.

The prescriber's and the pharmacy's documents refer to resources that the chart does not have. An entry therefore states
the medication itself, and keeps only elements without such references. It never contains the slip's code.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final

from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.formats import display, typed_orders
from consilium.applications.prescription.model.document import Text
from consilium.applications.prescription.workflows import fhir_export
from consilium.client import IDENTITY_SYSTEM
from consilium.formats import values
from consilium.ledger.api import Tag

ORDER_SYSTEM: Final = "urn:consilium:prescription:order"
"""The identifier system that links a dispensing in a chart to its prescription."""

_ID: Final = Tag("consilium/prescription/chart/1")
_OF_REQUESTS: Final = (
    *("status", "statusReason", "intent", "category", "priority", "authoredOn", "reasonCode"),
    *("courseOfTherapyType", "dosageInstruction", "dispenseRequest", "substitution", "note"),
)
_OF_DISPENSES: Final = (
    *("status", "category", "type", "quantity", "daysSupply", "whenPrepared", "whenHandedOver"),
    *("dosageInstruction", "substitution", "note"),
)
_REFERENCES: Final = frozenset({"authorReference", "performer", "responsibleParty"})


def request(found: SlipStatus, text: Text, patient: bytes, time_ms: int) -> dict[str, Any]:
    """Return the MedicationRequest with its current status."""
    original = json.loads(fhir_export.write_request(found, time_ms), parse_float=Decimal)
    return {
        "resourceType": "MedicationRequest",
        "id": _id(found),
        "identifier": [{"system": ORDER_SYSTEM, "value": _id(found)}],
        "authoredOn": text.prescription.written.isoformat(),
        **_copied(original, _OF_REQUESTS),
        "medicationCodeableConcept": _prescribed(text),
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "requester": _party(text.doctor),
    }


def dispenses(
    found: SlipStatus, text: Text, pharmacy: bytes, patient: bytes, ids: set[str]
) -> list[dict[str, Any]]:
    """Return a pharmacy's recorded MedicationDispenses that have these ids."""
    entries = []
    note = found.note
    for entry, resources in zip(note.entries, note.resources, strict=False) if note else ():
        for dispense, raw in zip(entry.dispenses, [*resources, *[b""] * len(entry.dispenses)], strict=False):
            if entry.pharmacy != pharmacy or dispense.id not in ids:
                continue
            original = fhir_export.dispense_resource(text.prescription, entry, dispense, raw)
            product = typed_orders.concept(display.dispensed_name(dispense, raw), dispense.products)
            quantity = {"value": entry.amount, **({"unit": text.limits.unit} if text.limits.unit else {})}
            entries.append(
                {
                    "resourceType": "MedicationDispense",
                    "id": _id(found, dispense.id),
                    **({"quantity": quantity} if len(entry.dispenses) == 1 else {}),
                    **_copied(original, _OF_DISPENSES),
                    "medicationCodeableConcept": product or _prescribed(text),
                    "subject": {"reference": f"Patient/{patient.hex()}"},
                    "performer": [{"actor": _party(pharmacy)}],
                    "authorizingPrescription": [
                        {"identifier": {"system": ORDER_SYSTEM, "value": _id(found)}}
                    ],
                }
            )
    return entries


def _prescribed(text: Text) -> dict[str, Any]:
    return typed_orders.concept(display.product_of(text.prescription), text.prescription.products)


def _id(found: SlipStatus, dispense: str = "") -> str:
    """Return an id that reveals nothing about the slip to those who do not have it."""
    return "rx-" + _ID.digest(found.slip.document_key, dispense.encode())[:16].hex()


def _party(identity: bytes) -> dict[str, Any]:
    return {"identifier": {"system": IDENTITY_SYSTEM, "value": identity.hex()}}


def _copied(resource: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    copied = {name: resource[name] for name in names if name in resource}
    for name in copied.keys() & {"dispenseRequest", "substitution", "note"}:
        kept = [
            {key: value for key, value in one.items() if key not in _REFERENCES}
            for one in values.parts(copied[name])
        ]
        copied[name] = kept if name == "note" else next(iter(kept), None)
    return {name: value for name, value in copied.items() if value}
