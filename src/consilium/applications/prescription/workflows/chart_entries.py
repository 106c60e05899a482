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
_REFERENCES: Final = frozenset({"authorReference", "performer", "responsibleParty"})


def request(status: SlipStatus, prescription_text: Text, patient: bytes, time_ms: int) -> dict[str, Any]:
    """Return the MedicationRequest with its current status."""
    original_request = json.loads(fhir_export.write_request(status, time_ms), parse_float=Decimal)
    return {
        "resourceType": "MedicationRequest",
        "id": resource_id(status),
        "identifier": [{"system": ORDER_SYSTEM, "value": resource_id(status)}],
        "authoredOn": prescription_text.prescription.written.isoformat(),
        **copy_elements(original_request, _REQUEST_ELEMENTS),
        "medicationCodeableConcept": _prescribed_concept(prescription_text),
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "requester": party(prescription_text.doctor),
    }


def _prescribed_concept(prescription_text: Text) -> dict[str, Any]:
    return typed_orders.concept(
        display.product_of(prescription_text.prescription), prescription_text.prescription.products
    )


def resource_id(status: SlipStatus, dispense_id: str = "") -> str:
    """Return an id that reveals nothing about the slip to those who do not have it."""
    return "rx-" + _ID.digest(status.slip.document_key, dispense_id.encode())[:16].hex()


def party(identity: bytes) -> dict[str, Any]:
    """Return a reference to an institution or practitioner by its id on the ledger."""
    return {"identifier": {"system": IDENTITY_SYSTEM, "value": identity.hex()}}


def copy_elements(resource: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    """Copy the named elements of a resource, without their references to other resources."""
    elements = {name: resource[name] for name in names if name in resource}
    for name in elements.keys() & {"dispenseRequest", "substitution", "note"}:
        without_references = [
            {key: value for key, value in part.items() if key not in _REFERENCES}
            for part in values.parts(elements[name])
        ]
        elements[name] = without_references if name == "note" else next(iter(without_references), None)
    return {name: value for name, value in elements.items() if value}
