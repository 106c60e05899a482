"""A participant's consent status, visits and next task."""

from datetime import date

import pytest

from consilium.applications.trials.contract.participants import Participant
from consilium.applications.trials.contract.trial import Course, InForce
from consilium.applications.trials.routes import tasks
from consilium.applications.trials.routes.settings import Visit

COURSE = Course(forms=[InForce(1, 0, None), InForce(2, 100, None), InForce(3, 200, 300)])
SCHEDULE = [Visit("Week 1", 7, ("pain", "weight"), window_days=2)]


def participant(state="enrolled", form=1, place=0):
    return Participant(bytes(16), bytes(16), bytes(32), form, state, 0, place=place)


@pytest.mark.parametrize(
    ("one", "now_ms", "of_age_ms", "expected"),
    [
        (participant(), 99, None, ("current", None)),
        (participant(), 100, None, ("older", None)),
        (participant("consented"), 100, None, ("due", None)),
        (participant(), 299, None, ("due", 300)),
        (participant(), 300, None, ("lapsed", 300)),
        (participant(form=3), 300, 301, ("current", None)),
        (participant(form=3), 301, 301, ("of_age", 301)),
        (participant("left"), 400, 301, ("withdrawn", None)),
    ],
)
def test_consent_status_depends_on_the_signed_form_the_time_and_the_age(one, now_ms, of_age_ms, expected):
    assert tasks.consent_status(one, COURSE, now_ms, of_age_ms=of_age_ms) == expected


@pytest.mark.parametrize(("day", "status"), [(5, "planned"), (6, "due"), (10, "due"), (11, "overdue")])
def test_a_visit_is_due_within_its_window_until_it_is_complete(day, status):
    enrolled, today = date(2026, 3, 1), date(2026, 3, day)
    (visit,) = tasks.visits_of(SCHEDULE, enrolled, {"Week 1/pain", "weight"}, today)
    assert (visit.status, visit.missing, visit.last_day) == (status, ["weight"], date(2026, 3, 10))
    assert (
        tasks.visits_of(SCHEDULE, enrolled, {"Week 1/pain", "Week 1/weight"}, today)[0].status == "complete"
    )


def test_consent_comes_before_every_other_task():
    visits = tasks.visits_of(SCHEDULE, date(2026, 3, 1), (), date(2026, 4, 1))

    def task(one, consent, is_enrolling=True):
        found = tasks.next_task(
            one, consent, None, visits, is_randomised_trial=True, is_enrolling=is_enrolling
        )
        return found and (found.kind, found.is_overdue)

    assert task(participant(), "lapsed") == ("consent", True)
    assert task(participant("consented", place=None), "current") == ("enrol", False)
    assert task(participant("consented", place=None), "current", is_enrolling=False) is None
    assert task(participant(place=None), "older") == ("randomise", False)
    assert task(participant(), "current") == ("visit", True)
    assert task(participant("left"), "withdrawn") is None
