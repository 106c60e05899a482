"""Convert errors to FHIR OperationOutcomes and HTTP statuses.

`details` holds the error code and message, and `diagnostics` holds the remedy.

Source: FHIR R4 operationoutcome.html, http.html#Status-Codes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import structlog

from consilium.client.rpc.quorum import NO_QUORUM, outage_since_ms
from consilium.database.errors import is_database_failure
from consilium.gateway.shared.core.partial_results import outage_notice
from consilium.ledger.catalogue import CatalogueEntry
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

CODES: Final = "urn:consilium:error"
"""The code system for Consilium error codes."""
XDS_CODES: Final = "urn:consilium:xds-error"
"""The code system under which the endpoint reports the error codes of IHE document sharing."""
RETRY_AFTER_S: Final = 5

_log = structlog.get_logger("gateway")


class ErrorStatus(NamedTuple):
    """An error's HTTP status and FHIR issue type, and the severity and error code that a profile prescribes."""

    status: int
    issue: str
    severity: str = "error"
    profile_code: str = ""


INVALID: Final = ErrorStatus(400, "invalid")
"""The default for unlisted error codes."""
UNAVAILABLE: Final = ErrorStatus(503, "transient")

STATUSES_BY_CODE: Final[Mapping[str, ErrorStatus]] = {
    "accounting.denied": ErrorStatus(403, "forbidden"),
    "database.erased": ErrorStatus(404, "not-found"),
    "dicom.not_acceptable": ErrorStatus(406, "not-supported"),
    "dicom.wrong_patient": ErrorStatus(409, "conflict"),
    "discovery.unknown_match": ErrorStatus(404, "not-found"),
    "gateway.deleted": ErrorStatus(410, "deleted"),
    "credential.lapsed": ErrorStatus(403, "forbidden"),
    "gateway.denied": ErrorStatus(403, "forbidden"),
    "gateway.ended": ErrorStatus(403, "expired"),
    "gateway.in_progress": ErrorStatus(409, "conflict"),
    "gateway.key_reused": ErrorStatus(422, "conflict"),
    "letters.not_releasable": ErrorStatus(409, "business-rule"),
    "letters.still_sensitive": ErrorStatus(422, "business-rule"),
    "gateway.reason_required": ErrorStatus(403, "forbidden"),
    "policy.no_owner": ErrorStatus(422, "business-rule"),
    "policy.denied": ErrorStatus(403, "forbidden"),
    "gateway.no_permission": ErrorStatus(403, "forbidden"),
    "gateway.records_missing": ErrorStatus(409, "incomplete"),
    "gateway.response_gone": ErrorStatus(410, "deleted"),
    "gateway.too_large": ErrorStatus(413, "too-long"),
    "gateway.no_format": ErrorStatus(406, "not-supported"),
    "gateway.not_found": ErrorStatus(404, "not-found"),
    "gateway.not_logged": UNAVAILABLE,
    "gateway.out_of_scope": ErrorStatus(403, "forbidden"),
    "gateway.too_costly": ErrorStatus(400, "too-costly"),
    "gateway.too_often": ErrorStatus(429, "throttled"),
    "gateway.unauthorised": ErrorStatus(401, "login"),
    "gateway.unreachable": UNAVAILABLE,
    "gateway.unsupported_media": ErrorStatus(415, "not-supported"),
    "gateway.worker_lost": UNAVAILABLE,
    "identity.key_not_authorised": ErrorStatus(401, "login"),
    "identity.session_over": ErrorStatus(401, "login"),
    "identity.suspended": ErrorStatus(401, "login"),
    "merge.conflict": ErrorStatus(409, "conflict"),
    "merge.unknown": ErrorStatus(404, "not-found"),
    "readings.denied": ErrorStatus(403, "forbidden"),
    "review.full": UNAVAILABLE,
    "review.not_a_reviewer": ErrorStatus(403, "forbidden"),
    "review.unknown_item": ErrorStatus(404, "not-found"),
    "review.wrong_action": ErrorStatus(409, "conflict"),
    "search.unknown_parameter": ErrorStatus(400, "not-supported"),
    "search.unsupported": ErrorStatus(400, "not-supported"),
    "sharing.not_a_provider": ErrorStatus(403, "forbidden"),
    "sharing.not_allowed": ErrorStatus(403, "forbidden"),
    "sharing.not_chosen": ErrorStatus(409, "business-rule"),
    "sharing.outdated": ErrorStatus(409, "conflict"),
    "sharing.refusal_stands": ErrorStatus(409, "business-rule"),
    "smart.suspended": UNAVAILABLE,
    "staffroom.changed_elsewhere": ErrorStatus(409, "conflict"),
    "staffroom.unknown_code": ErrorStatus(404, "not-found"),
}


class ElementProblem(NamedTuple):
    """A validation problem: an element's path and what is wrong with it."""

    path: str
    reason: str


class HttpError(Refused):
    """An error with an explicit HTTP status.

    `problems` lists validation problems, and `remedy` overrides the remedy in the error catalogue.
    """

    def __init__(
        self,
        code: str,
        detail: str,
        status: ErrorStatus,
        problems: Sequence[ElementProblem] = (),
        remedy: str = "",
        entry: CatalogueEntry | None = None,
    ) -> None:
        super().__init__(code, detail, entry)
        self.remedy = remedy
        self.kind = status
        self.problems = problems


def kind_of(refusal: Refused) -> ErrorStatus:
    """Return the HTTP status and issue type for an error."""
    if isinstance(refusal, HttpError):
        return refusal.kind
    return STATUSES_BY_CODE.get(
        refusal.code, UNAVAILABLE if is_store_unusable(refusal) or is_node_error(refusal) else INVALID
    )


def is_store_unusable(refusal: Refused) -> bool:
    """Return whether an error means that the database cannot be used, or that a restore has suspended the clients."""
    return is_database_failure(refusal) or refusal.code == "smart.suspended"


def public_refusal(refusal: Refused) -> Refused:
    """Log the details of a store's error, and return it without them, because they name servers and files."""
    if not is_store_unusable(refusal):
        return refusal
    _log.warning("gateway.refused", code=refusal.code, detail=refusal.detail)
    return Refused(refusal.code)


def reportable(refusal: Refused) -> tuple[Refused, dict[str, str]]:
    """Return the error in a form that is safe for clients, and its response headers. Log any details that are
    removed.
    """
    status, headers = kind_of(refusal).status, dict[str, str]()
    if status == 401:
        headers["WWW-Authenticate"] = 'Bearer realm="fhir"'
    if status in (429, 503) or refusal.code == "gateway.in_progress":
        headers["Retry-After"] = str(RETRY_AFTER_S)
    if is_store_unusable(refusal):
        return public_refusal(refusal), headers
    if status >= 500:
        _log.warning("gateway.refused", code=refusal.code, detail=refusal.detail)
        if not isinstance(refusal, HttpError):  # The node's internal details belong in the log only.
            remedy = "" if outage_since_ms() is None else Refused(NO_QUORUM).entry.remedy
            return HttpError("gateway.unreachable", outage_notice(), UNAVAILABLE, remedy=remedy), headers
    return refusal, headers


def outcome(refusal: Refused) -> dict[str, Any]:
    """Return an error as an OperationOutcome, with one issue per validation problem."""
    error_status, remedy = kind_of(refusal), refusal.entry.remedy
    problems: Sequence[ElementProblem] = ()
    if isinstance(refusal, HttpError):
        remedy, problems = refusal.remedy or remedy, refusal.problems
    issues = []
    for path, reason in problems or [ElementProblem("", refusal.words)]:
        text = f"{path} {reason}".strip()
        (issue,) = outcome_of(error_status.severity, error_status.issue, text, remedy, code=refusal.code)[
            "issue"
        ]
        if error_status.profile_code:
            issue["details"]["coding"].append({"system": XDS_CODES, "code": error_status.profile_code})
        issues.append({**issue, "expression": [path]} if path else issue)
    return {"resourceType": "OperationOutcome", "issue": issues}


def outcome_of(
    severity: str, issue_type: str, text: str, remedy: str = "", *, code: str = ""
) -> dict[str, Any]:
    """Return an OperationOutcome with one issue."""
    text = text.encode(errors="replace").decode()  # The text may quote a header with invalid UTF-8.
    details: dict[str, Any] = {"coding": [{"system": CODES, "code": code}]} if code else {}
    outcome_issue: dict[str, Any] = {
        "severity": severity,
        "code": issue_type,
        "details": {**details, "text": text},
    }
    if remedy:
        outcome_issue["diagnostics"] = remedy
    return {"resourceType": "OperationOutcome", "issue": [outcome_issue]}
