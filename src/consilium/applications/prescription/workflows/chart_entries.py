"""Build the FHIR resources that are filed in the chart of a patient who has agreed to it.

The prescriber's and the pharmacy's documents refer to resources that the chart does not have. An entry therefore states
the medication itself, and keeps only elements without such references. It never contains the slip's code.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final

from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.formats import display, renewals, typed_orders
from consilium.applications.prescription.model.document import Text, account_of
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.workflows import fhir_export
from consilium.client import IDENTITY_SYSTEM
from consilium.formats import values
from consilium.ledger.api import Tag

ORDER_SYSTEM: Final = "urn:consilium:prescription:order"
"""The identifier system that links a dispensing in a chart to its prescription."""
ID_PREFIX: Final = "rx-"
ENDED_STATUSES: Final = ("cancelled", "entered-in-error", "stopped")
"""The statuses of an order that must no longer be dispensed."""
CHART_TYPES: Final = (
    "Medication",
    "MedicationAdministration",
    "MedicationDispense",
    "MedicationRequest",
    "MedicationStatement",
)
"""The resource types that decide the state of a medicine."""

_ID: Final = Tag("consilium/prescription/chart/1")
_REQUEST_ELEMENTS: Final = (
    *("status", "statusReason", "intent", "category", "priority", "authoredOn", "reasonCode"),
    *("courseOfTherapyType", "dosageInstruction", "dispenseRequest", "substitution", "note"),
)
_REFERENCES: Final = frozenset({"authorReference", "performer", "responsibleParty"})
_LINK_TYPES: Final = {"encounter": "Encounter", "priorPrescription": "MedicationRequest"}


def request(status: SlipStatus, prescription_text: Text, patient: bytes, time_ms: int) -> dict[str, Any]:
    """Return the MedicationRequest with its current status."""
    original_request = json.loads(fhir_export.write_request(status, time_ms), parse_float=Decimal)
    labels = renewals.restricting_labels(original_request)
    return {
        "resourceType": "MedicationRequest",
        "id": resource_id(status),
        **({"meta": {"security": labels}} if labels else {}),
        "identifier": [{"system": ORDER_SYSTEM, "value": resource_id(status)}],
        "authoredOn": prescription_text.prescription.written.isoformat(),
        **copy_elements(original_request, _REQUEST_ELEMENTS),
        **_links(original_request),
        "medicationCodeableConcept": _prescribed_concept(prescription_text),
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "requester": party(prescription_text.doctor),
    }


def orders(status: SlipStatus, time_ms: int) -> list[dict[str, Any]]:
    """Return a prescription's MedicationRequest as a list, which is empty if its text or its account is unknown."""
    if status.text is None or (patient := account_of(status.text.prescription.patient)) is None:
        return []
    return [request(status, status.text, patient, time_ms)]


def _links(original_request: Mapping[str, Any]) -> dict[str, Any]:
    """Return the references to the visit and to the earlier order, unless they lead into the signed document."""
    links = {}
    for name, resource_type in _LINK_TYPES.items():
        for link in values.parts(original_request.get(name)):
            if not re.fullmatch(
                rf"{resource_type}/[A-Za-z0-9.-]{{1,64}}", values.text(link.get("reference"))
            ):
                link.pop("reference", None)
            if "reference" in link or "identifier" in link:
                links[name] = link
    return links


def _prescribed_concept(prescription_text: Text) -> dict[str, Any]:
    return typed_orders.concept(
        display.product_of(prescription_text.prescription), prescription_text.prescription.products
    )


def resource_id(status: SlipStatus, dispense_id: str = "") -> str:
    """Return an id that reveals nothing about the slip to those who do not have it."""
    return _resource_id(status.slip, dispense_id)


def order_id(slip: View) -> str:
    """Return the id and identifier of a slip's MedicationRequest in the chart."""
    return _resource_id(slip, "")


def order_ids(element: Mapping[str, Any]) -> set[str]:
    """Return the results of `order_id` among the identifiers of a MedicationRequest or of a reference to one."""
    return {
        values.text(identifier.get("value"))
        for identifier in values.parts(element.get("identifier"))
        if identifier.get("system") == ORDER_SYSTEM
    }


def _resource_id(slip: View, dispense_id: str) -> str:
    return ID_PREFIX + _ID.digest(slip.document_key, dispense_id.encode())[:16].hex()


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
