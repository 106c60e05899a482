"""The facts that follow from what a trial said: before or after the start, which fields changed, and in which phase."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.register.client import queries
from consilium.applications.register.formats import readers
from consilium.applications.register.model import facts, registration
from consilium.applications.register.model.facts import RecordedRegistration, Timing
from consilium.applications.register.tests.facts_fixtures import in_a_browser, told
from consilium.applications.register.tests.samples import (
    PAIN,
    SAID_MS,
    WALK,
    drawn,
    heard,
    made,
    study,
)
from consilium.contracts.kernel.calendar import DAY_MS
from tests.conftest import test_data as test_data
from tests.web.conftest import (
    node_program as node_program,
    run_node as run_node,
    web_packages as web_packages,
)

pytestmark = pytest.mark.extended

DRAWN = 400
SOONER = {**PAIN, "timeFrame": "4 weeks"}
STAY = {"measure": "Days in hospital", "timeFrame": "6 months"}


@pytest.mark.parametrize(
    ("said", "expected"),
    [
        ({"registered": "2022-02-28"}, ("before", -1)),
        ({"registered": "2022-03-01"}, ("before", 0)),
        ({"registered": "2022-03-02", "status": "RECRUITING"}, ("after", 1)),
        # A month stands for any of its days.
        ({"registered": "2022-03-01", "start": "2022-03"}, ("before", 0)),
        ({"registered": "2022-03-02", "start": "2022-03", "status": "RECRUITING"}, ("cannot tell", None)),
        ({"registered": "2022-04-01", "start": "2022-03", "status": "RECRUITING"}, ("after", 1)),
        ({"registered": "2022", "start": "2022-03", "status": "RECRUITING"}, ("cannot tell", None)),
        ({"start": ""}, ("cannot tell", None)),
        # A start that was only expected makes nothing late.
        ({"registered": "2022-03-02", "kind": "ESTIMATED", "status": "RECRUITING"}, ("cannot tell", None)),
        ({"registered": "2022-03-02"}, ("cannot tell", None)),
        ({"registered": "2023-01-01", "status": "WITHDRAWN"}, ("nobody enrolled", None)),
    ],
)
def test_the_registration_date_is_classified_as_before_or_after_the_start(
    said: dict[str, Any], expected: tuple[str, int | None]
) -> None:
    found = facts.facts(heard(made(**said))).registered
    assert (found.verdict, found.days) == expected


def test_without_a_registry_date_the_ledger_date_counts_as_registration() -> None:
    found = facts.facts(heard(made(registered="", start="2023-12-24", kind="ESTIMATED")))
    assert found.registered == found.entered == Timing("before", "2023-11-14", -40)


def test_a_trial_without_a_registry_number_cannot_be_backdated() -> None:
    """Its owner could otherwise have registered long ago, and changed the outcome before the start."""
    first, later = (
        made(number="", registered="2020-01-01", updated="2022-01-10", status=status, primary=[one])
        for status, one in (("NOT_YET_RECRUITING", PAIN), ("", SOONER))
    )
    found = facts.facts(
        [RecordedRegistration(1, SAID_MS, first), RecordedRegistration(2, SAID_MS + 90 * DAY_MS, later)]
    )
    assert found.registered.day == found.entered.day == "2023-11-14"
    (change,) = found.outcome_changes
    assert (change.version, change.day, change.phase) == (2, "2024-02-12", "after the start")


def test_an_older_version_that_is_recorded_later_does_not_become_current() -> None:
    newer, older = made(updated="2022-06-01", people=200), made(updated="2022-02-01")
    found = facts.facts(heard(newer, older))
    assert (found.current, [(one.follows, one.version) for one in found.steps]) == (1, [(2, 1)])


def test_a_future_date_does_not_make_a_version_the_current_one() -> None:
    """Else a version could stay the current one for ever."""
    found = facts.facts(heard(made(updated="2199-01-01"), made(updated="2023-11-14", people=1)))
    assert found.current == 2


@pytest.mark.parametrize(
    ("primary", "secondary", "kind"),
    [
        ([SOONER], [WALK], "timing"),
        ([{**PAIN, "measure": "Pain on a 0-10 skale"}], [WALK], "wording"),
        ([{**PAIN, "description": "As the patient says"}], [WALK], "description"),
        ([WALK], [PAIN], "primary to secondary, secondary to primary"),
        ([PAIN, STAY], [WALK], "new primary"),
        ([], [WALK], "primary omitted"),
        ([STAY], [WALK], "new primary, primary omitted"),
    ],
)
def test_a_primary_outcome_change_is_classified_by_kind(primary: Any, secondary: Any, kind: str) -> None:
    later = made(status="RECRUITING", updated="2022-06-01", primary=primary, secondary=secondary)
    (found,) = facts.facts(heard(made(), later)).outcome_changes
    assert (found.version, found.day, found.phase, found.kind) == (2, "2022-06-01", "while recruiting", kind)


def test_whitespace_differences_are_not_reported_as_changes() -> None:
    broken = {"measure": "Pain on a\n 0-10  scale", "timeFrame": "12 weeks "}
    found = facts.facts(heard(made(), made(updated="2022-06-01", primary=[broken])))
    assert (found.outcome_changes, found.steps[0].changes, found.steps[0].also) == ((), (), ())


@pytest.mark.parametrize(
    ("status", "day", "phase"),
    [
        ("NOT_YET_RECRUITING", "2022-02-01", "before the start"),
        ("ACTIVE_NOT_RECRUITING", "2022-06-01", "after recruiting"),
        ("TERMINATED", "2022-06-01", "after completion"),
        ("UNKNOWN", "2022-02-01", "before the start"),
        ("UNKNOWN", "2022-06-01", "after the start"),
        ("UNKNOWN", "2023-06-01", "after completion"),
        ("WITHDRAWN", "2022-06-01", "nobody enrolled"),
    ],
)
def test_the_phase_follows_from_the_status_and_else_from_the_dates(status: str, day: str, phase: str) -> None:
    later = made(status=status, updated=day, completion="2022-12", primary=[SOONER])
    (found,) = facts.facts(heard(made(), later)).outcome_changes
    assert found.phase == phase


def test_a_changed_field_is_reported_with_its_old_and_new_value() -> None:
    later = made(
        status="RECRUITING", start="2022-05", people=200, updated="2022-06-01", secondary=[WALK, STAY]
    )
    (step,) = facts.facts(heard(made(), later)).steps
    assert [(one.what, one.was, one.now) for one in step.changes] == [
        ("status", "NOT_YET_RECRUITING", "RECRUITING"),
        ("start date", "2022-03-01", "2022-05"),
        ("enrolment", 120, 200),
        ("secondary outcomes", 1, 2),
    ]
    assert step.changes[-1].come == ("Days in hospital [6 months]",)


def test_a_trials_derived_history_does_not_depend_on_the_order_of_the_input_versions() -> None:
    chance = random.Random("order")
    for _ in range(50):
        said = drawn(chance)
        assert facts.facts(said) == facts.facts(chance.sample(said, len(said)))


# --- browsers ---------------------------------------------------------------------------------------------------------


def test_javascript_derives_the_same_trial_facts_as_python(run_node: Callable[..., str]) -> None:
    """The portal has the rules in its own language: each is the other's twin."""
    chance = random.Random("browsers")
    histories = [drawn(chance) for _ in range(DRAWN)]
    for said, found in zip(histories, in_a_browser(run_node, histories), strict=True):
        assert found == told(said)


def test_the_browser_skips_invalid_registrations_as_python_does(run_node: Callable[..., str]) -> None:
    """The ledger does not read what somebody publishes as one, and a page shows all trials under a number."""
    good = study(people=None, sponsorCollaboratorsModule=None)
    wrong: list[dict[str, Any]] = [
        {"status": "constructor"},
        {"start": "soon"},
        {"start": ["2022-03-01"]},
        {"people": "many"},
        {"primary": [{"measure": 5}]},
        {"title": {"text": "Walking"}},
        {"outcomesModule": {"primaryOutcomes": {"length": 1}}},
    ]
    bad: list[Any] = [
        *(None, 5, [], {}, "text", {"protocolSection": 5}),
        *(study(**one) for one in wrong),
    ]
    files = [*map(json.dumps, [good, *bad]), "%PDF-1.7"]
    first, *others = json.loads(
        run_node(str(Path(__file__).with_name("published.mjs")), given=json.dumps(files))
    )
    assert first == told([RecordedRegistration(1, SAID_MS, registration.build_registration(good))])
    assert others == [None] * len(others)
    assert [queries.registration_of(one.encode()) for one in files[1:]] == others


def test_javascript_and_python_derive_the_same_facts_from_real_trials(
    run_node: Callable[..., str], test_data: Path
) -> None:
    """ClinicalTrials.gov, as processed on the days that each file names."""
    folders = [*(test_data / "trials/registry/history").iterdir()]
    files = [[one.read_bytes() for one in sorted(folder.iterdir())] for folder in folders]
    files += [[one.read_bytes()] for one in sorted((test_data / "trials/registry/ctgov-v2").iterdir())]
    histories = [heard(*readers.read(one), said_ms=SAID_MS + 10**11) for one in files]
    assert in_a_browser(run_node, histories) == list(map(told, histories))
    written = [registration.to_json(one.registration).decode() for said in histories for one in said]
    assert None not in json.loads(
        run_node(str(Path(__file__).with_name("published.mjs")), given=json.dumps(written))
    )


def test_the_page_shows_a_revoked_approval(run_node: Callable[..., str], web_packages: None) -> None:
    approval = {"committee": "22" * 16, "from_day": 18_997, "said_ms": SAID_MS, "revoked_ms": SAID_MS}
    version = {"paper": "protocol", "said_ms": SAID_MS, "document": None}
    said = {"number": 1, "version": version, "approvals": [approval], "registration": None}
    trial = {"owner": "11" * 16, "numbers": []}
    known = {"id": "33" * 16, "trial": trial, "timeMs": SAID_MS, "versions": [said]}
    shown = run_node(str(Path(__file__).with_name("page.mjs")), given=json.dumps([known]))
    assert "had approved it, and took that back on" in shown
    assert "No approval" not in shown
