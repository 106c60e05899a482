"""Build the FHIR resources that are filed in the chart of a patient who has agreed to it.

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
_REQUEST_ELEMENTS: Final = (
    *("status", "statusReason", "intent", "category", "priority", "authoredOn", "reasonCode"),
    *("courseOfTherapyType", "dosageInstruction", "dispenseRequest", "substitution", "note"),
)
_DISPENSE_ELEMENTS: Final = (
    *("status", "category", "type", "quantity", "daysSupply", "whenPrepared", "whenHandedOver"),
    *("dosageInstruction", "substitution", "note"),
)
_REFERENCES: Final = frozenset({"authorReference", "performer", "responsibleParty"})


def request(status: SlipStatus, prescription_text: Text, patient: bytes, time_ms: int) -> dict[str, Any]:
    """Return the MedicationRequest with its current status."""
    original_request = json.loads(fhir_export.write_request(status, time_ms), parse_float=Decimal)
    return {
        "resourceType": "MedicationRequest",
        "id": _resource_id(status),
        "identifier": [{"system": ORDER_SYSTEM, "value": _resource_id(status)}],
        "authoredOn": prescription_text.prescription.written.isoformat(),
        **_copy_elements(original_request, _REQUEST_ELEMENTS),
        "medicationCodeableConcept": _prescribed_concept(prescription_text),
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "requester": _party(prescription_text.doctor),
    }


def dispenses(
    status: SlipStatus, prescription_text: Text, pharmacy: bytes, patient: bytes, dispense_ids: set[str]
) -> list[dict[str, Any]]:
    """Return a pharmacy's recorded MedicationDispenses that have these ids."""
    chart_resources = []
    dispensing_note = status.note
    for entry, resources in (
        zip(dispensing_note.entries, dispensing_note.resources, strict=False) if dispensing_note else ()
    ):
        for dispense, raw in zip(entry.dispenses, [*resources, *[b""] * len(entry.dispenses)], strict=False):
            if entry.pharmacy != pharmacy or dispense.id not in dispense_ids:
                continue
            original_dispense = fhir_export.dispense_resource(
                prescription_text.prescription, entry, dispense, raw
            )
            product = typed_orders.concept(display.dispensed_name(dispense, raw), dispense.products)
            quantity = {
                "value": entry.amount,
                **({"unit": prescription_text.limits.unit} if prescription_text.limits.unit else {}),
            }
            chart_resources.append(
                {
                    "resourceType": "MedicationDispense",
                    "id": _resource_id(status, dispense.id),
                    **({"quantity": quantity} if len(entry.dispenses) == 1 else {}),
                    **_copy_elements(original_dispense, _DISPENSE_ELEMENTS),
                    "medicationCodeableConcept": product or _prescribed_concept(prescription_text),
                    "subject": {"reference": f"Patient/{patient.hex()}"},
                    "performer": [{"actor": _party(pharmacy)}],
                    "authorizingPrescription": [
                        {"identifier": {"system": ORDER_SYSTEM, "value": _resource_id(status)}}
                    ],
                }
            )
    return chart_resources


def _prescribed_concept(prescription_text: Text) -> dict[str, Any]:
    return typed_orders.concept(
        display.product_of(prescription_text.prescription), prescription_text.prescription.products
    )


def _resource_id(status: SlipStatus, dispense_id: str = "") -> str:
    """Return an id that reveals nothing about the slip to those who do not have it."""
    return "rx-" + _ID.digest(status.slip.document_key, dispense_id.encode())[:16].hex()


def _party(identity: bytes) -> dict[str, Any]:
    return {"identifier": {"system": IDENTITY_SYSTEM, "value": identity.hex()}}


def _copy_elements(resource: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    elements = {name: resource[name] for name in names if name in resource}
    for name in elements.keys() & {"dispenseRequest", "substitution", "note"}:
        without_references = [
            {key: value for key, value in part.items() if key not in _REFERENCES}
            for part in values.parts(elements[name])
        ]
        elements[name] = without_references if name == "note" else next(iter(without_references), None)
    return {name: value for name, value in elements.items() if value}
