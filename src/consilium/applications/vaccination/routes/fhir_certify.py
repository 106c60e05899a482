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
from consilium.formats import Document, LocatedResource, encode_document, strict, terminology
from consilium.ledger.api import Refused

DOSES_MAX: Final = 100
TIMEOUT_S: Final = 300.0
ERROR_SYSTEM: Final = "urn:consilium:error"

_ELEMENT: Final = re.compile(r"(Immunization|Patient)((?:\.[\w\[\]]+)*):")


async def certify(context: Context, request: Request) -> Response:
    """Handle `Immunization/$certify`, whose body is an Immunization, a Bundle, or Parameters with either."""
    resource, action, in_chart = _arguments(request)
    document = await asyncio.to_thread(Document, encode_document(resource), BAD_REQUEST)
    immunizations = document.require("Immunization")
    if len(immunizations) > DOSES_MAX:
        raise BAD_REQUEST(f"the request has {len(immunizations)} Immunizations, and the limit is {DOSES_MAX}")
    registry, drugs = DoseRegistry(context), await terminology_of(context.database)
    account, patient = await _resolve_patient(registry, document, immunizations)
    with strict.collect() as notes:
        submitted_doses = await asyncio.to_thread(
            lambda: [
                _submitted_dose(account, immunization.value, patient, drugs, action)
                for immunization in immunizations
            ]
        )
    if element := await submissions.find_mismatch(registry, account, submitted_doses):
        error = UNKNOWN_PATIENT(f"Patient.{element} does not match the patient with this id or identifier")
        raise RouteError(error, 422, field=f"Patient.{element}")
    async with registry.locked(account):
        results = await submissions.process(registry, account, submitted_doses, in_chart=in_chart)
    issues = [_issue(dose_result, resource, immunizations[dose_result.index]) for dose_result in results]
    issues += [
        {"severity": "information", "code": "informational", "diagnostics": note} for note in notes.lines
    ]
    has_effect = any(dose_result.outcome in ("certified", "unchanged", "revoked") for dose_result in results)
    if not has_effect:
        issues = [
            issue | {"severity": "error"} if issue["severity"] == "warning" else issue for issue in issues
        ]
    outcome = {"resourceType": "OperationOutcome", "issue": issues}
    return Response(outcome, 200 if has_effect else 422, patients=[account])


def _arguments(request: Request) -> tuple[dict[str, Any], Action, bool]:
    """Return the resource, the action, and whether to file the doses in the chart."""
    body = request.value
    if unknown_parameters := sorted(request.query.keys() - {"_format", "_pretty"}):
        raise BAD_REQUEST(f"the query parameter {unknown_parameters[0][:100]!r} is not supported")
    if body is None:
        raise BAD_REQUEST("the body must be an Immunization, a Bundle or Parameters")
    if body.get("resourceType") != "Parameters":
        return body, "add", False
    resources, flags = [], {"correct": False, "chart": False}
    for index, parameter in enumerate(parameters_of(body)):
        if parameter["name"] == "resource" and isinstance(parameter.get("resource"), dict):
            resources.append(parameter["resource"])
        elif parameter["name"] in flags and isinstance(parameter.get("valueBoolean"), bool):
            flags[parameter["name"]] = parameter["valueBoolean"]
        else:
            error = BAD_REQUEST(
                "the parameters are `resource`, and `correct` and `chart` with a valueBoolean"
            )
            raise RouteError(error, field=f"Parameters.parameter[{index}]", issue="not-supported")
    if len(resources) != 1:
        error = BAD_REQUEST("give one `resource`, which is an Immunization or a Bundle")
        raise RouteError(error, field="Parameters.parameter", issue="required")
    return resources[0], "correct" if flags["correct"] else "add", flags["chart"]


async def _resolve_patient(
    registry: DoseRegistry, document: Document, immunizations: Sequence[LocatedResource]
) -> tuple[bytes, dict[str, Any]]:
    """Return the account and the Patient resource of the patient that all the Immunizations refer to.

    The resource comes from the request, or else from the chart.
    """
    context, accounts, patient = registry.context, set(), None
    for immunization in {
        encode_document(immunization.value.get("patient")): immunization for immunization in immunizations
    }.values():
        reference = immunization.value.get("patient")
        enclosed_resource = document.follow(reference, immunization)
        references = [reference] if isinstance(reference, dict) else []
        if enclosed_resource is not None and enclosed_resource.kind == "Patient":
            patient, identifiers = enclosed_resource.value, enclosed_resource.value.get("identifier")
            limited_identifiers = identifiers[:DOSES_MAX] if isinstance(identifiers, list) else []
            references += [
                {"identifier": identifier}
                for identifier in limited_identifiers
                if isinstance(identifier, dict)
            ]
        accounts |= {
            account
            for patient_reference in references
            if (account := await context.account(patient_reference))
        } or {b""}
    if len(accounts) != 1 or b"" in accounts:
        error = UNKNOWN_PATIENT("the Immunizations must all refer to one patient of this institution")
        raise RouteError(error, 422, field="Immunization.patient", issue="not-found")
    (account,) = accounts
    return account, patient or await charts.patient_of(registry, account)


def _submitted_dose(
    account: bytes,
    immunization: dict[str, Any],
    patient: dict[str, Any],
    drugs: terminology.Tables,
    action: Action,
) -> submissions.SubmittedDose:
    order_number = immunization.get("id")

    def dose_of(resource: dict[str, Any]) -> Dose:
        vaccination, name = fhir.read_dose(resource, patient, drugs)
        return Dose(account, vaccination, name, order=order_number if isinstance(order_number, str) else "")

    try:
        return submissions.SubmittedDose(dose_of(immunization), action=action)
    except Refused as error:
        problem = error.detail
    retracts = immunization.get("status") == "entered-in-error" or (
        action == "correct" and validity.is_exclusion(problem)
    )
    try:
        # Only the vaccine and the date are needed to find the retracted dose.
        identifying_fields = {
            name: immunization.get(name) for name in ("resourceType", "vaccineCode", "occurrenceDateTime")
        }
        dose = dose_of({**identifying_fields, "status": "completed"}) if retracts else None
    except Refused:
        dose = None
    return submissions.SubmittedDose(dose, problem, action, retracts)


def _issue(
    dose_result: submissions.DoseResult, resource: dict[str, Any], immunization: LocatedResource
) -> dict[str, Any]:
    fhir_path = ".".join(filter(None, (resource["resourceType"], immunization.place)))
    if element := _ELEMENT.match(dose_result.text):
        fhir_path = (fhir_path if element[1] == "Immunization" else "Patient") + element[2]
    severity, issue_type = {
        "failed": ("error", "invalid" if dose_result.code == BAD_ENTRY.code else "conflict"),
        "skipped": ("warning", "business-rule"),
    }.get(dose_result.outcome, ("information", "informational"))
    coding = {"coding": [{"system": ERROR_SYSTEM, "code": dose_result.code}]} if dose_result.code else {}
    text = f"Not certified. {dose_result.text}" if dose_result.code else dose_result.text
    return {
        "severity": severity,
        "code": issue_type,
        "details": {**coding, "text": text},
        "expression": [fhir_path],
    }


ROUTES: Final = (
    FhirOperation(
        "Immunization/$certify",
        certify,
        "certify",
        "Certify one patient's Immunizations.",
        timeout_s=TIMEOUT_S,
    ),
)
