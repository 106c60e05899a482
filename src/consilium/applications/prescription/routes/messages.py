"""Read the parameters of the FHIR operations, and build their responses."""

from __future__ import annotations

import base64
import json
import uuid
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final

from consilium.appkit import Request, RouteError
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.errors import BAD_MEMBER
from consilium.applications.prescription.formats import display
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.document import Prescription
from consilium.applications.prescription.workflows import fhir_export
from consilium.formats import strict
from consilium.ledger.api import Refused

REPEATS_MAX: Final = 100
_TYPES: Final[Mapping[str, type]] = {
    "resource": dict,
    "valueBase64Binary": str,
    "valueBoolean": bool,
    "valueCode": str,
    "valueQuantity": dict,
    "valueString": str,
}


class Parameters:
    """The input parameters of a FHIR operation. `elements_by_name` maps each parameter's name to its element, such as
    `valueString`.

    A body that is not a Parameters resource is treated as the operation's only resource parameter.
    """

    def __init__(
        self, request: Request, elements_by_name: Mapping[str, str], repeating_name: str = ""
    ) -> None:
        self._values: dict[str, list[Any]] = {}
        body = request.value or {"resourceType": "Parameters"}
        if query_names := [name for name in request.query if name not in ("_count", "_format", "_pretty")]:
            raise invalid(query_names[0][:100], "send it in the body, as a Parameters resource")
        if body["resourceType"] != "Parameters":
            name = next((name for name, element in elements_by_name.items() if element == "resource"), None)
            if name is None:
                raise RouteError(BAD_MEMBER("expected Parameters"), field="resourceType")
            self._values[name] = [body]
            return
        parameters = body.get("parameter", [])
        if not isinstance(parameters, list) or not all(
            isinstance(parameter, dict) for parameter in parameters
        ):
            raise RouteError(BAD_MEMBER("expected a list of parameters"), field="Parameters.parameter")
        for parameter in parameters:
            name = str(parameter.get("name"))[:100]
            if name not in elements_by_name:
                raise invalid(name, f"is unknown; the parameters are {', '.join(elements_by_name) or 'none'}")
            if not isinstance(value := parameter.get(elements_by_name[name]), _TYPES[elements_by_name[name]]):
                raise invalid(name, f"needs a {elements_by_name[name]}")
            self._values.setdefault(name, []).append(value)
            if len(self._values[name]) > (REPEATS_MAX if name == repeating_name else 1):
                raise invalid(name, "is given too often")

    def get(self, name: str) -> Any:
        """Return a parameter's value, or None."""
        return self._values.get(name, [None])[0]

    def all(self, name: str) -> list[Any]:
        """Return all values of a repeating parameter."""
        return self._values.get(name, [])

    def require(self, name: str) -> Any:
        """Return a parameter's value. Raises Refused `prescription.bad_member` if it is missing."""
        if name not in self._values:
            raise invalid(name, "is missing")
        return self.get(name)

    def slip(self) -> slips.View:
        """Return the slip in the parameter `token`. Raises Refused `prescription.bad_code`."""
        token = self.require("token")
        try:
            return slips.read(token)
        except Refused as refusal:
            raise RouteError(refusal, field=path_of("token")) from None


def path_of(parameter: str) -> str:
    """Return the FHIRPath expression of a parameter."""
    return f"Parameters.parameter.where(name='{parameter}')"


def invalid(parameter: str, reason: str, status: int = 400) -> RouteError:
    """Build the `prescription.bad_member` error for an invalid parameter of a FHIR operation."""
    return RouteError(BAD_MEMBER(reason), status, field=path_of(parameter))


def description_elements(prescription: Prescription) -> dict[str, Any]:
    """Return the Task elements that name the patient, the medication and the directions."""
    name = display.patient_of(prescription)
    description_parts = (display.product_of(prescription), display.directions_of(prescription))
    return {
        "description": ": ".join(filter(None, description_parts)),
        **({"for": {"display": name}} if name else {}),
    }


def task(status: SlipStatus, time_ms: int) -> dict[str, Any]:
    """Return an issued prescription's status as a Task."""
    if status.text is None:
        return bare_task(status, time_ms)
    task_resource: dict[str, Any] = json.loads(fhir_export.write_task(status, time_ms), parse_float=Decimal)
    return task_resource | description_elements(status.text.prescription)


def whole_prescription(status: SlipStatus, time_ms: int) -> dict[str, Any]:
    """Return a Bundle of the Task, the MedicationRequest, the dispenses, and the signed document as a Binary."""
    exported_bundle = json.loads(fhir_export.write_all(status, time_ms), parse_float=Decimal)
    resources = [
        bundle_entry["resource"]
        for bundle_entry in exported_bundle["entry"]
        if bundle_entry["resource"]["resourceType"] != "Task"
    ]
    signed_document = status.text.prescription.bundle if status.text else b""
    media_type = (
        "application/fhir+xml"
        if signed_document.lstrip(b"\xef\xbb\xbf \t\r\n")[:1] == b"<"
        else "application/fhir+json"
    )
    binary = {
        "resourceType": "Binary",
        "contentType": media_type,
        "data": base64.b64encode(signed_document).decode(),
    }
    return bundle([task(status, time_ms), *resources, binary])


def bundle(resources: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    """Return a collection of resources. If the request has produced notes, an OperationOutcome lists them."""
    entries = [*resources, *_outcome(strict.notes_so_far())]
    return {
        "resourceType": "Bundle",
        "type": "collection",
        "entry": [{"fullUrl": f"urn:uuid:{uuid.uuid4()}", "resource": resource} for resource in entries],
    }


def with_notes(resource: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a Task whose `note` lists the warnings from parsing this request, if there are any."""
    notes = [{"text": note} for note in strict.notes_so_far()]
    return {**resource, **({"note": notes} if notes else {})}


def bare_task(status: SlipStatus, time_ms: int) -> dict[str, Any]:
    """Return the Task of a prescription whose text is gone or cannot be read."""
    return {"resourceType": "Task", **fhir_export.task_status(status, time_ms), "intent": "order"}


def _outcome(notes: Sequence[str]) -> list[dict[str, Any]]:
    issues = [{"severity": "warning", "code": "informational", "details": {"text": note}} for note in notes]
    return [{"resourceType": "OperationOutcome", "issue": issues}] if issues else []
