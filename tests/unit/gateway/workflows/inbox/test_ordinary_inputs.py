"""A hospital's ordinary messages, and an institution's ordinary troubles, leave no loop open."""

import asyncio
from datetime import timedelta

import pytest

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import (
    care_plans,
    following,
    following_choices,
    inbox,
    member_notices,
    referrals,
    registry,
)
from consilium.gateway.workflows.inbox.checker import PATIENTS_AT_ONCE
from consilium.gateway.workflows.inbox.collector import _is_known
from consilium.runtime.jobs import JobRunner
from tests.support.jobs import due_values
from tests.unit.gateway.workflows.inbox.fixtures import result, stay
from tests.unit.gateway.workflows.inbox.practice import (
    ADA,
    ESCALATION_MS,
    FAMILY_DOCTOR,
    HOSPITAL,
    LEE,
    MOSS,
    NOW,
    NOW_MS,
    ORDER_NUMBER,
    PRACTICE,
    Practice,
)


@pytest.fixture
def practice(database):
    practice = Practice(database)
    practice.do(following.start, FAMILY_DOCTOR)
    return practice


def report_of(practice, **elements):
    """Return a report that lists the next record."""
    member = {"reference": f"Observation/{len(practice.lines) + 1:032x}"}
    return {"resourceType": "DiagnosticReport", "status": "final", "result": [member], **elements}


@pytest.mark.parametrize("flag", ["", "HH"])
async def test_a_preliminary_result_that_becomes_final_answers_the_order(practice, flag):
    practice.order()
    first = await practice.receive(result(NOW, 7, status="preliminary", identifier=ORDER_NUMBER))
    await practice.receive(result(NOW, 7, flag, identifier=ORDER_NUMBER), replaces=first)
    await practice.wait(DAY_MS)
    assert practice.kinds(MOSS) == ["result!" if flag else "result"]
    assert len(practice.do(due_values, member_notices.OUTBOX, member_notices.Notice, NOW_MS)) == bool(flag)


@pytest.mark.parametrize("author", [HOSPITAL, PRACTICE])
@pytest.mark.parametrize("values", [((7, "HH"), (4, "")), ((4, ""), (7, "HH"))])
async def test_a_correction_to_or_from_critical_must_be_acknowledged(practice, values, author):
    first = await practice.receive(result(NOW, *values[0]), author=author)
    practice.acknowledge()
    await practice.receive(result(NOW, *values[1], status="corrected"), replaces=first, author=author)
    (item,) = practice.items()
    assert (item.is_critical, item.is_responsible) == (True, author == PRACTICE)
    assert [(part.flag, part.change) for part in item.parts] == [(values[1][1], "corrected")]


async def test_a_result_that_becomes_critical_escalates_after_the_full_time(practice):
    first = await practice.receive(result(NOW, 7, status="preliminary"))
    await practice.wait(DAY_MS)
    await practice.receive(result(NOW, 7, "HH"), replaces=first)
    await practice.wait(ESCALATION_MS - 1)
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == []
    await practice.wait(1)
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == ["result!"]


async def test_a_stay_with_200_results_gives_a_few_items(practice):
    await practice.receive(stay(NOW))
    for day in range(10):
        time, practice.now_ms = NOW + timedelta(days=day), NOW_MS + day * DAY_MS
        await practice.receive(*(result(time, value) for value in range(20)))
    assert sorted(len(item.parts) for item in practice.items()) == [1, 100, 100]


async def test_a_cancelled_discharge_and_a_cancelled_admission_change_their_items(practice):
    def changes():
        items = practice.items()
        practice.acknowledge()
        return {item.kind: item.parts[0].change for item in items}

    finished = stay(NOW, "finished", end=(NOW + timedelta(hours=1)).isoformat())
    steps = [
        (stay(NOW, kind="EMER"), {"emergency-visit": ""}),
        (stay(NOW), {"admission": ""}),
        (stay(NOW) | {"location": [{"location": {"display": "Ward 2"}}]}, {}),
        (finished, {"discharge": ""}),
        (stay(NOW), {"discharge": "withdrawn"}),
        (finished, {"discharge": "corrected"}),
        (stay(NOW, "cancelled"), dict.fromkeys(("emergency-visit", "admission", "discharge"), "withdrawn")),
    ]
    record_id = None
    for encounter, expected in steps:
        record_id = await practice.receive(encounter, replaces=record_id)
        assert changes() == expected


@pytest.mark.parametrize("author", [HOSPITAL, PRACTICE])
async def test_a_culture_is_as_new_as_its_report(practice, author):
    collected = NOW - timedelta(days=10)
    report = report_of(practice, effectiveDateTime=collected.isoformat(), issued=NOW.isoformat())
    await practice.receive(result(collected, 1, "HH"), report | {"conclusion": "Growth"}, author=author)
    assert practice.kinds() == ["result", "result!"]
    assert practice.items()[0].is_responsible == (author == PRACTICE)


async def test_a_report_that_only_lists_a_critical_result_gives_no_second_item(practice):
    await practice.receive(result(NOW, 6.9, "HH"), report_of(practice, effectiveDateTime=NOW.isoformat()))
    assert practice.kinds() == ["result!"]


async def test_a_critical_result_without_a_time_is_news_beside_an_old_result(practice):
    await practice.receive(result(None, 7, "HH", issued=NOW.isoformat()), result(NOW - timedelta(days=99)))
    assert practice.kinds() == ["result!"]


async def test_all_clinicians_get_the_items_of_a_team_without_members(practice):
    practice.do(inbox.put_setting, "teams", {"kidney": inbox.Team("Kidney", ())})
    practice.do(
        following.start, following.Follower(ADA, FAMILY_DOCTOR.name, "family-doctor", 0, team="kidney")
    )
    await practice.receive(stay(NOW))
    await practice.deadlines.pass_on()
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == ["admission"]


async def test_the_team_gets_the_new_items_of_a_clinician_who_has_left(practice):
    practice.clinicians.remove(LEE)
    await practice.receive(result(NOW, 7, "HH"))
    assert practice.kinds(MOSS, inbox.ALL_CLINICIANS) == ["result!"]


async def test_a_plan_that_only_the_backfill_has_found_gives_notices(practice):
    practice.do(following.end, ADA, following.REGISTRATION)
    assert not practice.do(_is_known, [ADA])
    care_plans.change(practice.database, ADA, NOW_MS, has_plan=True)
    assert practice.do(_is_known, [ADA])
    await practice.receive(stay(NOW))
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == ["admission"]


@pytest.mark.parametrize(("stuck_count", "has_failed"), [(PATIENTS_AT_ONCE - 1, False), (240, True)])
async def test_patients_whose_checks_hang_delay_nobody_else(practice, stuck_count, has_failed):
    is_finished, is_full, queue = asyncio.Event(), asyncio.Event(), practice.checker.job
    situation, check = practice.situation, queue.handle
    stuck_patients = [number.to_bytes(16, "big") for number in range(stuck_count)]

    async def hang_unless_ada(patient, checks):
        if patient != ADA:
            is_full.set()
            await asyncio.Event().wait()
        return await situation(patient, checks)

    async def check_and_report(checks):
        await check(checks)
        is_finished.set()

    def queue_stuck_checks(transaction):
        for patient in stuck_patients:
            inbox.queue_check(transaction, inbox.Check(patient, "stuck", NOW_MS))

    practice.do(queue_stuck_checks)
    if has_failed:  # Ada's new check must start although her earlier one has failed too.
        practice.unreachable = {*stuck_patients, ADA}
        practice.do(inbox.queue_check, inbox.Check(ADA, "earlier", NOW_MS))
        await queue.run_once()
        practice.unreachable, practice.now_ms = set(), NOW_MS + 60_000
        practice.do(inbox.queue_check, inbox.Check(ADA, "earlier", NOW_MS), NOW_MS + 120_000)
    practice.situation, queue.handle = hang_unless_ada, check_and_report
    checker = asyncio.create_task(JobRunner([queue]).run())
    await is_full.wait()
    practice.anchor(result(NOW, 7, "HH"))
    queue.wake()
    await asyncio.wait_for(is_finished.wait(), 5)
    checker.cancel()
    assert (await asyncio.wait([checker], timeout=5))[0]
    assert practice.kinds() == ["result!"]


async def test_a_patients_erasure_empties_every_store(practice):
    stores = (following, following_choices, inbox, member_notices, referrals)
    for store in stores:
        assert store.__name__ in registry.BUILT_IN
        practice.database.prepare(store.SCHEMA)
    practice.order()
    await practice.receive(result(NOW, 7, "HH", identifier=ORDER_NUMBER))
    practice.anchor(stay(NOW))
    practice.do(following.stop, ADA, NOW_MS)
    practice.do(following_choices.save, ADA, following_choices.Change(1))
    practice.do(member_notices.receive, member_notices.Notice(HOSPITAL, "referral", ADA, ADA), NOW_MS)
    practice.do(referrals.wake, referrals.Referral(ADA, ADA, "sender", HOSPITAL))
    tables = (
        *(following.FOLLOWERS, following.STOPS, following_choices.CHANGES, inbox.ITEMS, inbox.CHECKS),
        *(member_notices.OUTBOX, member_notices.RECEIVED, referrals.REFERRALS),
    )

    def filled_tables(transaction):
        return tuple(table for table in tables if transaction.execute(table.select()).first())

    assert practice.do(filled_tables) == tables
    practice.database.erase(ADA, [store.SCHEMA for store in stores])
    assert practice.do(filled_tables) == ()
