"""Map write errors to HTTP statuses and element paths, without quoting the submitted values.

Senders log these errors, so a reason states only what FHIR requires.

Source: FHIR R4 http.html#create, #transaction-response, operationoutcome.html.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.gateway.protocols.rest.outcomes import ElementProblem, ErrorStatus, HttpError
from consilium.ingest.validation.problems import BundleRefused, Problem
from consilium.ledger.errors import Refused

MALFORMED: Final = ErrorStatus(400, "structure")
INVALID: Final = ErrorStatus(422, "processing")
TOO_LARGE: Final = ErrorStatus(413, "too-long")
STALE: Final = ErrorStatus(412, "conflict")
CONFLICT: Final = ErrorStatus(409, "conflict")
FULL: Final = ErrorStatus(507, "no-store")

STATUSES_BY_CODE: Final[Mapping[str, ErrorStatus]] = {
    **dict.fromkeys(
        (
            *("bundle.duplicate_key", "bundle.empty", "bundle.not_json", "bundle.not_utf8", "bundle.not_xml"),
            "bundle.too_deep",
        ),
        MALFORMED,
    ),
    **dict.fromkeys(
        (
            *(
                "bundle.another_patient",
                "bundle.dangling_reference",
                "bundle.invalid_resource",
                "bundle.malformed",
            ),
            *("bundle.no_patient", "bundle.other_release", "bundle.person_differs", "bundle.person_unclear"),
            *("bundle.several_patients", "erasure.erased", "receiving.unknown_patient"),
            "records.other_custodian",
        ),
        INVALID,
    ),
    "bundle.condition_failed": STALE,
    "bundle.oversized": TOO_LARGE,
    "corrections.not_yours": ErrorStatus(403, "forbidden"),
    "receiving.full": FULL,
    "records.enrolment_suspended": ErrorStatus(503, "transient"),
    "receiving.unusable": ErrorStatus(503, "transient"),
}
_PATIENT_MATCH_ERRORS: Final = ("bundle.another_patient", "bundle.person_differs", "bundle.person_unclear")
"""The details of these errors name accounts, which the sender may not be allowed to learn."""
REMEDIES: Final[Mapping[str, str]] = {
    "bundle.invalid_resource": "Correct the element that the message names.",
    "bundle.malformed": "Correct the entry that the message names: each has a request and a resource.",
    "bundle.no_patient": "Reference the patient, or send the resource in a transaction with a patient's records.",
    "receiving.unknown_patient": "Send the Patient first or in the same transaction, or correct the reference.",
    **dict.fromkeys(
        _PATIENT_MATCH_ERRORS,
        "Check the patient's record number, name, birth date and sex against the chart.",
    ),
}
"""Replacements for catalogue remedies that refer to file imports."""
_REASONS: Final[Mapping[str, str]] = {
    "receiving.unknown_patient": "refers to a patient who is neither on the ledger nor known from an earlier request",
}
_TEMPLATE: Final = " is not "
_BEGINNINGS: Final = ("is ", "has ", "may ", "must ", "does ")


def as_http_error(refusal: Refused) -> Refused:
    """Attach an HTTP status and element paths to a write error. Other errors are returned unchanged."""
    status = STATUSES_BY_CODE.get(refusal.code)
    if status is None or isinstance(refusal, HttpError):
        return refusal
    problems = refusal.problems if isinstance(refusal, BundleRefused) else ()
    if not problems:
        detail = "" if refusal.code in _PATIENT_MATCH_ERRORS else refusal.detail
        return HttpError(refusal.code, detail, status, remedy=REMEDIES.get(refusal.code, ""))
    element_problems = tuple(_element_problem(problem) for problem in problems)
    return HttpError(refusal.code, "", status, element_problems, REMEDIES.get(refusal.code, ""))


def several_match(path: str = "") -> HttpError:
    """Return the error for a condition that matches several resources. `path` locates a conditional reference."""
    problems = [ElementProblem(path, "matches several resources")] if path else []
    remedy = "Add search parameters, so that at most one resource matches."
    return HttpError(
        "gateway.stale", "several resources match", ErrorStatus(412, "multiple-matches"), problems, remedy
    )


def _element_problem(problem: Problem) -> ElementProblem:
    entry_path = f"Bundle.{problem.place}.resource" if problem.place.startswith("entry[") else ""
    inner_path = problem.path.partition(".")[2] if entry_path else problem.path
    return ElementProblem(
        ".".join(filter(None, (entry_path, inner_path))),
        _REASONS.get(problem.code) or _reason(problem.reason),
    )


def _reason(reason: str) -> str:
    """Remove any submitted value from a validation message."""
    if _TEMPLATE in reason and not reason.startswith(_BEGINNINGS):
        return f"is not {reason.rpartition(_TEMPLATE)[2]}"
    if reason.startswith(_BEGINNINGS) and not {"'", '"'} & set(reason):
        return reason
    return "is not what FHIR R4 allows here"
