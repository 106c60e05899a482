"""The FHIR operation that certifies Immunizations, and answers with an OperationOutcome."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from typing import Any, Final

from consilium.appkit import Context, FhirOperation, Request, Response, RouteError, terminology_of
from consilium.applications.vaccination.errors import BAD_ENTRY, BAD_REQUEST, UNKNOWN_PATIENT
from consilium.applications.vaccination.formats import fhir, validity
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.routes.issue_parameters import parameters_of
from consilium.applications.vaccination.workflows import charts, submissions
from consilium.applications.vaccination.workflows.registry import Action, DoseRegistry
from consilium.formats import Document, Found, encode_document, strict, terminology
from consilium.ledger.api import Refused

DOSES_MAX: Final = 100
TIMEOUT_S: Final = 300.0
ERROR_SYSTEM: Final = "urn:consilium:error"

_ELEMENT: Final = re.compile(r"(Immunization|Patient)((?:\.[\w\[\]]+)*):")


async def certify(context: Context, request: Request) -> Response:
    """Answer `Immunization/$certify`, whose body is an Immunization, a Bundle, or Parameters with either."""
    resource, action = _arguments(request)
    document = await asyncio.to_thread(Document, encode_document(resource), BAD_REQUEST)
    found = document.require("Immunization")
    if len(found) > DOSES_MAX:
        raise BAD_REQUEST(f"the request has {len(found)} Immunizations, and the limit is {DOSES_MAX}")
    registry, drugs = DoseRegistry(context), await terminology_of(context.database)
    account, patient = await _patient(registry, document, found)
    with strict.collect() as notes:
        items = await asyncio.to_thread(
            lambda: [_item(account, one.value, patient, drugs, action) for one in found]
        )
    if element := await submissions.mismatch(registry, account, items):
        error = UNKNOWN_PATIENT(f"Patient.{element} does not match the patient with this id or identifier")
        raise RouteError(error, 422, field=f"Patient.{element}")
    async with registry.locked(account):
        results = await submissions.process(registry, account, items)
    issues = [_issue(one, resource, found[one.index]) for one in results]
    issues += [
        {"severity": "information", "code": "informational", "diagnostics": one} for one in notes.lines
    ]
    has_effect = any(one.outcome in ("certified", "unchanged", "revoked") for one in results)
    if not has_effect:
        issues = [one | {"severity": "error"} if one["severity"] == "warning" else one for one in issues]
    outcome = {"resourceType": "OperationOutcome", "issue": issues}
    return Response(outcome, 200 if has_effect else 422, patients=[account])


def _arguments(request: Request) -> tuple[dict[str, Any], Action]:
    body = request.value
    if unknown := sorted(request.query.keys() - {"_format", "_pretty"}):
        raise BAD_REQUEST(f"the query parameter {unknown[0][:100]!r} is not supported")
    if body is None:
        raise BAD_REQUEST("the body must be an Immunization, a Bundle or Parameters")
    if body.get("resourceType") != "Parameters":
        return body, "add"
    resources, is_correction = [], False
    for index, parameter in enumerate(parameters_of(body)):
        if parameter["name"] == "resource" and isinstance(parameter.get("resource"), dict):
            resources.append(parameter["resource"])
        elif parameter["name"] == "correct" and isinstance(parameter.get("valueBoolean"), bool):
            is_correction = parameter["valueBoolean"]
        else:
            error = BAD_REQUEST("the parameters are `resource`, and `correct` with a valueBoolean")
            raise RouteError(error, field=f"Parameters.parameter[{index}]", issue="not-supported")
    if len(resources) != 1:
        error = BAD_REQUEST("give one `resource`, which is an Immunization or a Bundle")
        raise RouteError(error, field="Parameters.parameter", issue="required")
    return resources[0], "correct" if is_correction else "add"


async def _patient(
    registry: DoseRegistry, document: Document, found: Sequence[Found]
) -> tuple[bytes, dict[str, Any]]:
    """Return the one patient's account, and their Patient resource from the request or else from the chart."""
    context, accounts, patient = registry.context, set(), None
    for one in {encode_document(one.value.get("patient")): one for one in found}.values():
        reference = one.value.get("patient")
        enclosed = document.follow(reference, one)
        names = [reference] if isinstance(reference, dict) else []
        if enclosed is not None and enclosed.kind == "Patient":
            patient, identifiers = enclosed.value, enclosed.value.get("identifier")
            listed = identifiers[:DOSES_MAX] if isinstance(identifiers, list) else []
            names += [{"identifier": each} for each in listed if isinstance(each, dict)]
        accounts |= {account for name in names if (account := await context.account(name))} or {b""}
    if len(accounts) != 1 or b"" in accounts:
        error = UNKNOWN_PATIENT("the Immunizations must all refer to one patient of this institution")
        raise RouteError(error, 422, field="Immunization.patient", issue="not-found")
    (account,) = accounts
    return account, patient or await charts.patient_of(registry, account)


def _item(
    account: bytes,
    immunization: dict[str, Any],
    patient: dict[str, Any],
    drugs: terminology.Tables,
    action: Action,
) -> submissions.Item:
    order = immunization.get("id")

    def dose_of(resource: dict[str, Any]) -> Dose:
        vaccination, name = fhir.read_dose(resource, patient, drugs)
        return Dose(account, vaccination, name, order=order if isinstance(order, str) else "")

    try:
        return submissions.Item(dose_of(immunization), action=action)
    except Refused as error:
        problem = error.detail
    retracts = immunization.get("status") == "entered-in-error" or (
        action == "correct" and validity.is_exclusion(problem)
    )
    try:
        # Only the vaccine and the date are needed to find the dose that is taken back.
        identifying = {
            name: immunization.get(name) for name in ("resourceType", "vaccineCode", "occurrenceDateTime")
        }
        dose = dose_of({**identifying, "status": "completed"}) if retracts else None
    except Refused:
        dose = None
    return submissions.Item(dose, problem, action, retracts)


def _issue(result: submissions.Result, resource: dict[str, Any], found: Found) -> dict[str, Any]:
    place = ".".join(filter(None, (resource["resourceType"], found.place)))
    if element := _ELEMENT.match(result.text):
        place = (place if element[1] == "Immunization" else "Patient") + element[2]
    severity, kind = {
        "failed": ("error", "invalid" if result.code == BAD_ENTRY.code else "conflict"),
        "skipped": ("warning", "business-rule"),
    }.get(result.outcome, ("information", "informational"))
    coding = {"coding": [{"system": ERROR_SYSTEM, "code": result.code}]} if result.code else {}
    text = f"Not certified. {result.text}" if result.code else result.text
    return {"severity": severity, "code": kind, "details": {**coding, "text": text}, "expression": [place]}


ROUTES: Final = (
    FhirOperation(
        "Immunization/$certify",
        certify,
        "certify",
        "Certify one patient's Immunizations.",
        timeout_s=TIMEOUT_S,
    ),
)
