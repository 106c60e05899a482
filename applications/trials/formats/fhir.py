"""ResearchSubject of FHIR, R4 and R5: how far somebody is in a study, as trial management systems tell it.

A resource says where somebody is now, and not what happened: what follows from it is decided by whoever reads.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from consilium.applications.trials.errors import BAD_FILE
from consilium.formats import codings, parts

ENROLLED: Final = frozenset(
    {"follow-up", "off-study", "on-study", "on-study-intervention", "on-study-observation"}
)
"""States of who was enrolled. Candidates and who is screened are not."""
LEFT: Final = frozenset({"withdrawn"})
BEFORE: Final = frozenset(
    {"candidate", "eligible", "in-prescreening", "ineligible", "not-registered", "pending-on-study"}
    | {"potential-candidate", "screening"}
)
OF_RESOURCE: Final = frozenset({"active", "draft", "retired", "unknown"})
"""In R5 `status` is that of the resource, and the subject's state stands in `progress`."""


@dataclass(frozen=True, slots=True)
class Subject:
    """What a resource says. `assigned` and `actual` are arms, as the study calls them."""

    study: str
    identifier: str
    status: str
    has_consent: bool
    assigned: str | None
    actual: str | None

    @property
    def is_enrolled(self) -> bool:
        """Whether somebody takes part."""
        return self.status in ENROLLED

    @property
    def has_left(self) -> bool:
        """Whether they take part no more, by their own will."""
        return self.status in LEFT


def subject(resource: Any) -> Subject:
    """A decoded ResearchSubject. Raises Refused `trials.bad_file`."""
    if not isinstance(resource, dict) or resource.get("resourceType") != "ResearchSubject":
        raise BAD_FILE("no ResearchSubject")
    status = str(resource.get("status"))
    if status in OF_RESOURCE:
        status = next(reversed(_codes(resource, "subjectState")), "candidate")
    if status not in ENROLLED | LEFT | BEFORE:
        raise BAD_FILE(f"status is {status[:40]!r}: none of FHIR's")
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
    """Of a member of R5's `progress`, in the order in which they stand."""
    return [
        str(one.get("code")) for one in codings([step.get(name) for step in parts(resource.get("progress"))])
    ]
