"""Work out a participant's consent status, visits and next task."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import date, timedelta
from typing import Literal

from msgspec import Struct

from consilium.applications.trials.contract.documents import in_force, lapsed
from consilium.applications.trials.contract.participants import Participant
from consilium.applications.trials.contract.trial import Course
from consilium.applications.trials.routes.settings import Visit

ConsentStatus = Literal["current", "older", "due", "lapsed", "of_age", "withdrawn"]
"""`older` is a valid consent to an earlier form. `of_age` means that a parent's consent is no longer enough."""


class VisitStatus(Struct, frozen=True):
    """A participant's scheduled visit, and the items that have no value yet."""

    name: str
    planned: date
    last_day: date
    status: Literal["planned", "due", "overdue", "complete"]
    missing: list[str]


class Task(Struct, frozen=True):
    """The next thing to do for a participant."""

    kind: Literal["consent", "enrol", "randomise", "visit"]
    due: date | None = None
    is_overdue: bool = False
    visit: str = ""


def consent_status(
    one: Participant, course: Course, now_ms: int, *, of_age_ms: int | None
) -> tuple[ConsentStatus, int | None]:
    """Return the status and its deadline. `of_age_ms` is None unless only a parent has consented."""
    if one.state == "left":
        return "withdrawn", None
    if of_age_ms is not None and of_age_ms <= now_ms:
        return "of_age", of_age_ms
    if missed := lapsed(course, one.form, now_ms):
        return "lapsed", missed.again_by_ms
    current = in_force(course, now_ms)
    if current is None or current.form == one.form:
        return "current", None
    newer = (each for each in course.forms if one.form < each.form <= current.form)
    deadline_ms = min((each.again_by_ms for each in newer if each.again_by_ms), default=None)
    # Enrolment needs the current form, even if the sponsor has set no deadline.
    return ("due" if deadline_ms or one.state == "consented" else "older"), deadline_ms


def visits_of(
    schedule: Sequence[Visit], enrolled: date, entered: Collection[str], today: date
) -> list[VisitStatus]:
    """Return the visits in the order of their days. `entered` holds the names of the participant's values."""
    found = []
    for visit in sorted(schedule, key=lambda one: one.day):
        planned, window = enrolled + timedelta(visit.day), timedelta(visit.window_days)
        missing = [item for item in visit.items if f"{visit.name}/{item}" not in entered]
        status: Literal["planned", "due", "overdue"] = (
            "planned" if today < planned - window else "due" if today <= planned + window else "overdue"
        )
        found.append(
            VisitStatus(visit.name, planned, planned + window, status if missing else "complete", missing)
        )
    return found


def next_task(
    one: Participant,
    consent: ConsentStatus,
    deadline: date | None,
    visits: Sequence[VisitStatus],
    *,
    is_randomised_trial: bool,
    is_enrolling: bool,
) -> Task | None:
    """Return the first open step. Consent comes first, because every other step depends on it."""
    if consent == "withdrawn":
        return None
    if consent in ("due", "lapsed", "of_age"):
        return Task("consent", deadline, is_overdue=consent != "due")
    if one.state == "consented":
        return Task("enrol") if is_enrolling else None
    if is_randomised_trial and one.place is None:
        return Task("randomise")
    visit = next((each for each in visits if each.status in ("due", "overdue")), None)
    return Task("visit", visit.last_day, visit.status == "overdue", visit.name) if visit else None
