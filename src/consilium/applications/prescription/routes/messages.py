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
    """An operation's input. `expected` maps each parameter's name to its element, such as `valueString`.

    A body that is not a Parameters resource stands for the operation's only resource parameter.
    """

    def __init__(self, request: Request, expected: Mapping[str, str], repeating: str = "") -> None:
        self._values: dict[str, list[Any]] = {}
        body = request.value or {"resourceType": "Parameters"}
        if unknown := [name for name in request.query if not name.startswith("_")]:
            raise invalid(unknown[0][:100], "send it in the body, as a Parameters resource")
        if body["resourceType"] != "Parameters":
            name = next((name for name, element in expected.items() if element == "resource"), None)
            if name is None:
                raise RouteError(BAD_MEMBER("expected Parameters"), field="resourceType")
            self._values[name] = [body]
            return
        given = body.get("parameter", [])
        if not isinstance(given, list) or not all(isinstance(one, dict) for one in given):
            raise RouteError(BAD_MEMBER("expected a list of parameters"), field="Parameters.parameter")
        for one in given:
            name = str(one.get("name"))[:100]
            if name not in expected:
                raise invalid(name, f"is unknown; the parameters are {', '.join(expected) or 'none'}")
            if not isinstance(value := one.get(expected[name]), _TYPES[expected[name]]):
                raise invalid(name, f"needs a {expected[name]}")
            self._values.setdefault(name, []).append(value)
            if len(self._values[name]) > (REPEATS_MAX if name == repeating else 1):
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
    """Return the error for a parameter."""
    return RouteError(BAD_MEMBER(reason), status, field=path_of(parameter))


def described(prescription: Prescription) -> dict[str, Any]:
    """Return the elements of a Task that say who gets what."""
    name = display.patient_of(prescription)
    words = (display.product_of(prescription), display.directions_of(prescription))
    return {"description": ": ".join(filter(None, words)), **({"for": {"display": name}} if name else {})}


def task(found: SlipStatus, time_ms: int) -> dict[str, Any]:
    """Return an issued prescription's status as a Task."""
    if found.text is None:
        return bare_task(found, time_ms)
    written: dict[str, Any] = json.loads(fhir_export.write_task(found, time_ms), parse_float=Decimal)
    return written | described(found.text.prescription)


def whole_prescription(found: SlipStatus, time_ms: int) -> dict[str, Any]:
    """Return a Bundle of the Task, the MedicationRequest, the dispenses, and the signed document as a Binary."""
    written = json.loads(fhir_export.write_all(found, time_ms), parse_float=Decimal)
    resources = [one["resource"] for one in written["entry"] if one["resource"]["resourceType"] != "Task"]
    signed = found.text.prescription.bundle if found.text else b""
    media_type = (
        "application/fhir+xml"
        if signed.lstrip(b"\xef\xbb\xbf \t\r\n")[:1] == b"<"
        else "application/fhir+json"
    )
    binary = {"resourceType": "Binary", "contentType": media_type, "data": base64.b64encode(signed).decode()}
    return bundle([task(found, time_ms), *resources, binary])


def bundle(resources: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    """Return a collection of resources. If the request has produced notes, an OperationOutcome lists them."""
    entries = [*resources, *_outcome(strict.notes_so_far())]
    return {
        "resourceType": "Bundle",
        "type": "collection",
        "entry": [{"fullUrl": f"urn:uuid:{uuid.uuid4()}", "resource": one} for one in entries],
    }


def with_notes(resource: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Task with the notes that the request has produced."""
    notes = [{"text": line} for line in strict.notes_so_far()]
    return {**resource, **({"note": notes} if notes else {})}


def bare_task(found: SlipStatus, time_ms: int) -> dict[str, Any]:
    """Return the Task of a prescription whose text is gone or cannot be read."""
    return {"resourceType": "Task", **fhir_export.task_status(found, time_ms), "intent": "order"}


def _outcome(notes: Sequence[str]) -> list[dict[str, Any]]:
    issues = [{"severity": "warning", "code": "informational", "details": {"text": line}} for line in notes]
    return [{"resourceType": "OperationOutcome", "issue": issues}] if issues else []
