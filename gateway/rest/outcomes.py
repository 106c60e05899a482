"""Refusals as FHIR says them: an OperationOutcome and a status.

A program reads the code of the catalogue in `details`, a person the sentence beside it and what to do in `diagnostics`.

Source: FHIR R4 operationoutcome.html, http.html#Status-Codes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_away

CODES: Final = "urn:consilium:error"
"""The system of the catalogue's codes."""


class Kind(NamedTuple):
    """The HTTP status of a refusal, and its code of HL7's issue-type."""

    status: int
    issue: str


INVALID: Final = Kind(400, "invalid")
"""Of whatever stands in no table: the request is at fault."""
AWAY: Final = Kind(503, "transient")

KINDS: Final[Mapping[str, Kind]] = {
    "accounting.denied": Kind(403, "forbidden"),
    "gateway.denied": Kind(403, "forbidden"),
    "gateway.ended": Kind(403, "expired"),
    "gateway.no_format": Kind(406, "not-supported"),
    "gateway.not_found": Kind(404, "not-found"),
    "gateway.out_of_scope": Kind(403, "forbidden"),
    "gateway.too_costly": Kind(400, "too-costly"),
    "gateway.too_often": Kind(429, "throttled"),
    "gateway.unauthorised": Kind(401, "login"),
    "gateway.unreachable": AWAY,
    "gateway.unsupported_media": Kind(415, "not-supported"),
    "identity.key_not_authorised": Kind(401, "login"),
    "identity.session_over": Kind(401, "login"),
    "identity.suspended": Kind(401, "login"),
    "staffroom.changed_elsewhere": Kind(409, "conflict"),
    "staffroom.unknown_code": Kind(404, "not-found"),
}


class Place(NamedTuple):
    """A fault in what was sent: the path of an element, and what is wrong there."""

    path: str
    reason: str


class Told(Refused):
    """A refusal that knows its own status, for codes that stand in no table here. `places` are the single faults,
    `remedy` is for who speaks HTTP, where the catalogue's is for others."""

    def __init__(
        self, code: str, detail: str, kind: Kind, places: Sequence[Place] = (), remedy: str = ""
    ) -> None:
        super().__init__(code, detail)
        self.remedy = remedy
        self.kind = kind
        self.places = places


def kind_of(refusal: Refused) -> Kind:
    """With which status a refusal is answered."""
    if isinstance(refusal, Told):
        return refusal.kind
    return KINDS.get(refusal.code, AWAY if is_away(refusal) else INVALID)


def outcome(refusal: Refused) -> dict[str, Any]:
    """The OperationOutcome of a refusal: an issue for each fault."""
    issue, remedy = kind_of(refusal).issue, refusal.entry.remedy
    if isinstance(refusal, Told):
        remedy = refusal.remedy or remedy
    if not isinstance(refusal, Told) or not refusal.places:
        return outcome_of("error", issue, refusal.words, remedy, code=refusal.code)
    issues = []
    for path, reason in refusal.places:
        (one,) = outcome_of("error", issue, f"{path} {reason}".strip(), remedy, code=refusal.code)["issue"]
        issues.append({**one, "expression": [path]} if path else one)
    return {"resourceType": "OperationOutcome", "issue": issues}


def outcome_of(severity: str, issue: str, text: str, remedy: str = "", *, code: str = "") -> dict[str, Any]:
    """An OperationOutcome with one issue."""
    text = text.encode(errors="replace").decode()  # it may repeat a header, which may be no text
    details: dict[str, Any] = {"coding": [{"system": CODES, "code": code}]} if code else {}
    found: dict[str, Any] = {"severity": severity, "code": issue, "details": {**details, "text": text}}
    if remedy:
        found["diagnostics"] = remedy
    return {"resourceType": "OperationOutcome", "issue": [found]}
