"""Neither its age, its status, an unknown flag nor a lost consent silences a critical result."""

from datetime import timedelta

import pytest

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import following, inbox
from consilium.database.inbox import OLD_RESULTS_PER_DAY_MAX
from consilium.gateway.workflows.inbox.views import item_view
from consilium.ingest.review.store import ReviewQueue
from tests.unit.gateway.workflows.inbox.fixtures import CREATININE, letter, result, stay
from tests.unit.gateway.workflows.inbox.practice import (
    ADA,
    FAMILY_DOCTOR,
    GENERAL,
    HOSPITAL,
    LAST_YEAR,
    NOW,
    NOW_MS,
    PRACTICE,
    SENSITIVE,
    Practice,
)


@pytest.fixture
def practice(database):
    return Practice(database)


def days_ago(days):
    return NOW - timedelta(days=days)


def shown_to_all(practice):
    """Return the parts of the items that all clinicians have, as the route shows them."""
    items = practice.items(b"", inbox.ALL_CLINICIANS)
    assert all(item.is_responsible for item in items)
    return [part for item in items for part in item_view(b"", item, item.parts, {}, "").parts]


def summaries(practice):
    return [(item.kind, len(item.description.details)) for item in ReviewQueue(practice.database).page()]


@pytest.mark.parametrize(("days", "is_late"), [(6, False), (8, True), (45, True), (900, True)])
async def test_the_writer_gets_a_late_result_of_any_age(practice, days, is_late):
    await practice.receive(
        result(days_ago(days), 7.7, "HH"), result(NOW, 1, "N", CREATININE), author=PRACTICE
    )
    assert [(part.value, part.is_late) for part in shown_to_all(practice)] == [("7.7 mmol/L", is_late)]
    assert summaries(practice) == []


@pytest.mark.parametrize(("days", "kinds"), [(9, ["result!"]), (45, [])])
async def test_a_follower_gets_a_late_result_for_a_month(practice, days, kinds):
    practice.do(following.start, FAMILY_DOCTOR)
    await practice.receive(result(days_ago(days), 7.7, "HH"))
    assert practice.kinds() == kinds


async def test_a_newer_result_in_the_same_message_supersedes_a_late_one(practice):
    await practice.receive(result(days_ago(9), 7.7, "HH"), result(days_ago(8), 4.1), author=PRACTICE)
    assert shown_to_all(practice) == []


async def test_a_second_sterile_culture_does_not_supersede_a_late_positive_one(practice):
    cultures = [
        result(days_ago(days), flag=flag, code={"text": "Blood culture"}, valueString=growth)
        for days, flag, growth in ((9, "AA", "Staphylococcus aureus"), (8, "N", "No growth"))
    ]
    for culture in cultures:
        del culture["valueQuantity"]
    await practice.receive(*cultures, author=PRACTICE)
    assert [part.value for part in shown_to_all(practice)] == ["Staphylococcus aureus"]


async def test_years_of_history_give_one_summary_and_only_the_recent_result_gives_an_item(practice):
    for load in range(2):
        history = [result(days_ago(100 * n + load), 7, "HH", {"text": f"Test {n}"}) for n in range(1, 21)]
        await practice.receive(*history, result(days_ago(9 + load), 7.7, "HH"), author=PRACTICE)
    assert [part.value for part in shown_to_all(practice)] == ["7.7 mmol/L"] * 2
    assert summaries(practice) == [("old-results", 40)]


async def test_a_history_of_single_messages_does_not_fill_the_inbox(practice):
    for days in range(100, 112):
        await practice.receive(result(days_ago(days), 7, "HH"), author=PRACTICE)
    assert len(shown_to_all(practice)) == OLD_RESULTS_PER_DAY_MAX
    assert summaries(practice) == [("old-results", 12 - OLD_RESULTS_PER_DAY_MAX)]


@pytest.mark.parametrize("time", [days_ago(9), None])
async def test_the_size_of_a_bundle_does_not_silence_a_result(practice, time):
    pulses = [result(LAST_YEAR, number, code={"text": "Pulse"}) for number in range(260)]
    await practice.receive(*pulses, result(time, 7.7, "HH"), author=PRACTICE)
    assert [part.value for part in shown_to_all(practice)] == ["7.7 mmol/L"]


@pytest.mark.parametrize("author", [PRACTICE, HOSPITAL])
async def test_a_correction_to_a_critical_value_is_news_at_any_age(practice, author):
    practice.do(following.start, FAMILY_DOCTOR)
    first = await practice.receive(result(LAST_YEAR, 4.4, "N"), author=author)
    await practice.receive(result(LAST_YEAR, 7.7, "HH", status="corrected"), replaces=first, author=author)
    ((part,),) = [item.parts for item in practice.items()]
    assert (part.is_critical, part.value, part.previous.value) == (True, "7.7 mmol/L", "4.4 mmol/L")


@pytest.mark.parametrize(("status", "count"), [("registered", 1), ("unknown", 1), ("entered-in-error", 0)])
async def test_a_pending_status_does_not_silence_a_critical_value(practice, status, count):
    await practice.receive(result(NOW, 7.7, "HH", status=status), author=PRACTICE)
    assert len(shown_to_all(practice)) == count


async def test_the_unknown_flags_of_one_day_share_an_item_that_precedes_ordinary_ones(practice):
    await practice.receive(result(NOW, 7.7, "XQ"), result(NOW, 9, ">", CREATININE), author=PRACTICE)
    practice.do(inbox.add, inbox.Item(ADA, "newer", "letter", (inbox.Part("Letter"),)), NOW_MS + 1)
    unclear, ordinary = practice.items(b"", inbox.ALL_CLINICIANS)
    assert (unclear.is_responsible, unclear.is_critical, ordinary.name) == (True, False, "newer")
    parts = item_view(b"", unclear, unclear.parts, {}, "").parts
    assert [(part.flag, part.level) for part in parts] == [("XQ", "unclear"), (">", "unclear")]


@pytest.mark.parametrize("is_checked_between", [True, False])
async def test_a_correction_shows_both_values_until_the_first_is_erased(practice, is_checked_between):
    first = practice.anchor(result(NOW, 7.8, "HH"), author=PRACTICE)
    if is_checked_between:
        await practice.checker.job.run_once()
    await practice.receive(result(NOW, 2.8, "N", status="corrected"), replaces=first, author=PRACTICE)
    (part,) = shown_to_all(practice)
    assert (part.value, part.level, part.is_critical) == ("2.8 mmol/L", "normal", True)
    assert (part.previous_value, part.previous_flag) == ("7.8 mmol/L", "HH")
    await practice.erase(first)
    assert [(part.value, part.previous_value) for part in shown_to_all(practice)] == [("2.8 mmol/L", "")]


async def test_a_discharge_is_shown_with_its_own_time(practice):
    practice.do(following.start, FAMILY_DOCTOR)
    await practice.receive(stay(days_ago(2), "finished", end=NOW.isoformat()))
    (discharge,) = (item for item in practice.items() if item.kind == "discharge")
    (part,) = item_view(b"", discharge, discharge.parts, {}, "").parts
    assert (part.time_ms, part.end_ms) == (NOW_MS - 2 * DAY_MS, NOW_MS)


async def test_a_relabelled_result_returns_to_its_writer(practice):
    practice.do(following.start, FAMILY_DOCTOR)
    first = await practice.receive(result(NOW, 7.7, "HH"), author=PRACTICE)
    assert shown_to_all(practice) == []
    relabelled = await practice.receive(
        result(NOW, 7.7, "HH"), replaces=first, author=PRACTICE, compartment=SENSITIVE
    )
    await practice.checker.job.run_once()
    assert [(part.value, part.record) for part in shown_to_all(practice)] == [
        ("7.7 mmol/L", relabelled.hex())
    ]
    assert practice.items() == []


@pytest.mark.parametrize(("days", "kinds"), [(6, ["admission", "result!"]), (8, [])])
async def test_a_new_consent_announces_recent_critical_results_and_a_current_admission(practice, days, kinds):
    practice.do(following.start, FAMILY_DOCTOR)
    practice.permitted = set()
    await practice.receive(stay(NOW), result(NOW, 7.7, "HH"), result(NOW, 1, "H", CREATININE), letter(NOW))
    practice.now_ms += days * DAY_MS
    await practice.checker.job.run_once()
    assert (practice.items(), practice.requests) == ([], [])
    practice.permitted = {GENERAL}
    for _ in range(2):
        practice.do(inbox.queue_check, inbox.Check(ADA, "consent", practice.now_ms))
        await practice.checker.job.run_once()
        assert practice.kinds() == kinds
    assert not practice.do(inbox.has_checks, ADA)
