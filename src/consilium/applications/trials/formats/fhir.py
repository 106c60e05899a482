"""Read a FHIR R4 or R5 ResearchSubject, as trial management systems send it.

The resource gives a current status, not a history, so the caller decides what has happened.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from typing import Any, Final

from consilium.applications.trials.errors import BAD_FILE
from consilium.formats import Member, read_resource, strict

ENROLLED: Final = frozenset(
    {"follow-up", "off-study", "on-study", "on-study-intervention", "on-study-observation"}
)
"""The statuses of a subject who has been enrolled. Candidates and subjects in screening are not included."""
LEFT: Final = frozenset({"withdrawn"})
BEFORE_ENROLMENT: Final = frozenset(
    {"candidate", "eligible", "in-prescreening", "ineligible", "not-registered", "pending-on-study"}
    | {"potential-candidate", "screening"}
)
STATES: Final = ENROLLED | LEFT | BEFORE_ENROLMENT
RESOURCE_STATUSES: Final = frozenset({"active", "draft", "retired", "unknown"})
"""R5 values of `status` that describe the resource. The subject's own state is then in `progress`."""
IGNORED_PATHS: Final = (
    "individual",
    "subject",
    "identifier.*",
    "progress.type",
    "progress.*.text",
    "*.coding.system",
)
"""Fields that are skipped without a warning: the patient reference, and the labels of identifiers and states.

A trial knows the patient only by the subject's identifier.
"""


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
    """Parse a decoded ResearchSubject. Raises `trials.bad_file` if it is invalid or not in force."""
    if not isinstance(resource, dict) or resource.get("resourceType") != "ResearchSubject":
        raise BAD_FILE("the resource is not a ResearchSubject")
    with read_resource(resource, BAD_FILE, IGNORED_PATHS) as fields:
        status = fields["status"].word(STATES | RESOURCE_STATUSES)
        if status == "active":
            status = _latest_state(fields["progress"])
        elif status not in STATES:
            raise fields["status"].refuse(f"it is {status or 'missing'}, so the subject's state is unknown")
        reasons = [code for step in fields["progress"] for code in _codes(step["reason"])]
        return Subject(
            study=fields["study"]["reference"].text(),
            identifier=next(
                filter(None, (identifier["value"].text() for identifier in fields["identifier"])),
                fields["id"].text(),
            ),
            status=status,
            has_consent=bool(strict.use(fields["consent"].value)) or "informedConsentSigned" in reasons,
            assigned=(fields["assignedArm"] or fields["assignedComparisonGroup"]).text() or None,
            actual=(fields["actualArm"] or fields["actualComparisonGroup"]).text() or None,
        )


def _latest_state(progress: Member) -> str:
    """Return the state of R5's last `progress` entry: by start date if all have one, and otherwise by position."""
    steps = [(step["startDate"].day(), step["subjectState"]) for step in progress if step["subjectState"]]
    if not steps:
        raise progress.refuse("no entry has a subjectState")
    if all(day for day, _ in steps):
        steps.sort(key=lambda step: step[0] or date.min)
    state = steps[-1][1]
    if (state_code := next((code for code in _codes(state) if code in STATES), None)) is None:
        raise state.refuse("it is not a FHIR subject state")
    return state_code


def _codes(concept: Member) -> list[str]:
    return [coding["code"].text() for coding in concept["coding"]]
