"""Read a FHIR R4 or R5 ResearchSubject, as trial management systems send it.

The resource gives a current status, not a history, so the caller decides what has happened.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from consilium.applications.trials.errors import BAD_FILE
from consilium.formats import codings, parts

ENROLLED: Final = frozenset(
    {"follow-up", "off-study", "on-study", "on-study-intervention", "on-study-observation"}
)
"""The statuses of a subject who has been enrolled. Candidates and subjects in screening are not included."""
LEFT: Final = frozenset({"withdrawn"})
BEFORE: Final = frozenset(
    {"candidate", "eligible", "in-prescreening", "ineligible", "not-registered", "pending-on-study"}
    | {"potential-candidate", "screening"}
)
OF_RESOURCE: Final = frozenset({"active", "draft", "retired", "unknown"})
"""R5 values of `status` that describe the resource. The subject's own state is then in `progress`."""


@dataclass(frozen=True, slots=True)
class Subject:
    """A research subject's status. `assigned` and `actual` are the study's names for arms."""

    study: str
    identifier: str
    status: str
    has_consent: bool
    assigned: str | None
    actual: str | None

    @property
    def is_enrolled(self) -> bool:
        """Whether the subject has been enrolled."""
        return self.status in ENROLLED

    @property
    def has_left(self) -> bool:
        """Whether the subject has withdrawn."""
        return self.status in LEFT


def subject(resource: Any) -> Subject:
    """Parse a decoded ResearchSubject. Raises `trials.bad_file` if it is invalid."""
    if not isinstance(resource, dict) or resource.get("resourceType") != "ResearchSubject":
        raise BAD_FILE("the resource is not a ResearchSubject")
    status = str(resource.get("status"))
    if status in OF_RESOURCE:
        status = next(reversed(_codes(resource, "subjectState")), "candidate")
    if status not in ENROLLED | LEFT | BEFORE:
        raise BAD_FILE(f"status is {status[:40]!r}, which is not a FHIR subject status")
    consent = resource.get("consent")
    return Subject(
        study=_reference(resource.get("study")),
        identifier=_identifier(resource),
        status=status,
        has_consent=bool(consent) or "informedConsentSigned" in _codes(resource, "reason"),
        assigned=resource.get("assignedArm") or resource.get("assignedComparisonGroup"),
        actual=resource.get("actualArm") or resource.get("actualComparisonGroup"),
    )


def _reference(value: Any) -> str:
    return str(value.get("reference", "")) if isinstance(value, dict) else ""


def _identifier(resource: dict[str, Any]) -> str:
    named = [one for one in parts(resource.get("identifier")) if one.get("value")]
    return str(named[0]["value"]) if named else str(resource.get("id", ""))


def _codes(resource: dict[str, Any], name: str) -> list[str]:
    """Return the codes of one field of R5's `progress` entries, in order."""
    return [
        str(one.get("code")) for one in codings([step.get(name) for step in parts(resource.get("progress"))])
    ]
