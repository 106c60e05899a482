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
    participant: Participant, progress: Course, now_ms: int, *, of_age_ms: int | None
) -> tuple[ConsentStatus, int | None]:
    """Return the status and its deadline. `of_age_ms` is None unless only a parent has consented."""
    if participant.state == "left":
        return "withdrawn", None
    if of_age_ms is not None and of_age_ms <= now_ms:
        return "of_age", of_age_ms
    if unsigned_form := lapsed(progress, participant.form, now_ms):
        return "lapsed", unsigned_form.again_by_ms
    current_form = in_force(progress, now_ms)
    if current_form is None or current_form.form == participant.form:
        return "current", None
    newer_forms = (form for form in progress.forms if participant.form < form.form <= current_form.form)
    deadline_ms = min((form.again_by_ms for form in newer_forms if form.again_by_ms), default=None)
    # Enrolment needs the current form, even if the sponsor has set no deadline.
    return ("due" if deadline_ms or participant.state == "consented" else "older"), deadline_ms


def visits_of(
    schedule: Sequence[Visit], enrolment_day: date, entered_items: Collection[str], today: date
) -> list[VisitStatus]:
    """Return the visits in the order of their days. `entered_items` holds the names of the participant's values."""
    statuses = []
    for visit in sorted(schedule, key=lambda visit: visit.day):
        planned_day, window = enrolment_day + timedelta(visit.day), timedelta(visit.window_days)
        missing_items = [item for item in visit.items if f"{visit.name}/{item}" not in entered_items]
        status: Literal["planned", "due", "overdue"] = (
            "planned"
            if today < planned_day - window
            else "due"
            if today <= planned_day + window
            else "overdue"
        )
        statuses.append(
            VisitStatus(
                visit.name,
                planned_day,
                planned_day + window,
                status if missing_items else "complete",
                missing_items,
            )
        )
    return statuses


def next_task(
    participant: Participant,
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
    if participant.state == "consented":
        return Task("enrol") if is_enrolling else None
    if is_randomised_trial and participant.place is None:
        return Task("randomise")
    visit = next((visit_status for visit_status in visits if visit_status.status in ("due", "overdue")), None)
    return Task("visit", visit.last_day, visit.status == "overdue", visit.name) if visit else None
