"""New and changed records become a few items, which stay until somebody acknowledges them."""

from datetime import timedelta
from types import SimpleNamespace

import pytest

from consilium.client.events import Bookmark
from consilium.client.rpc import Cursor
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import following, inbox, member_notices
from consilium.database.jobs.failed_items import JobItem
from consilium.gateway.workflows.inbox.collector import Collector
from consilium.gateway.workflows.inbox.receipts import ACKNOWLEDGED, STORED
from tests.support.jobs import due_values
from tests.unit.gateway.workflows.inbox.fixtures import admission_resources, letter, result, stay
from tests.unit.gateway.workflows.inbox.practice import (
    ADA,
    BEN,
    ESCALATION_MS,
    FAMILY_DOCTOR,
    GENERAL,
    HOSPITAL,
    LAST_YEAR,
    LEE,
    MOSS,
    NOW,
    NOW_MS,
    ORDER,
    ORDER_NUMBER,
    PRACTICE,
    SENSITIVE,
    Practice,
)


@pytest.fixture
def practice(database):
    practice = Practice(database)
    practice.do(following.start, FAMILY_DOCTOR)
    return practice


async def test_a_stay_gives_a_few_items_with_the_critical_one_first(practice):
    admission = await practice.receive(*admission_resources(NOW))
    for day in range(1, 4):
        practice.now_ms += DAY_MS
        time = NOW + timedelta(days=day)
        await practice.receive(result(time, day), result(time, day + 7, "HH"), letter(time, "11506-3"))
    await practice.receive(stay(NOW, "finished", end=time.isoformat()), replaces=admission)
    assert practice.kinds() == ["admission", "discharge", "letter", "letter", "referral", "result", "result!"]
    assert len(practice.items()[0].parts) == 5
    assert not any(item.is_responsible for item in practice.items())


@pytest.mark.parametrize(
    ("resources", "kinds"),
    [
        ([stay(NOW, kind="EMER")], ["emergency-visit"]),
        ([stay(NOW, kind="AMB"), stay(NOW, "planned")], []),
        ([stay(NOW - timedelta(days=40), "finished", end=NOW.isoformat())], ["discharge"]),
        ([*admission_resources(LAST_YEAR), result(None, 7, "HH")], []),
        ([result(None, 7, "LL")], ["result!"]),
        ([result(NOW, flag="H")], ["result"]),
        ([result(NOW, component=[result(None, flag="AA")])], ["result!"]),
        ([result(NOW - timedelta(days=30), issued=NOW.isoformat())], ["result"]),
        ([result(LAST_YEAR, issued=NOW.isoformat())], []),
        ([result(NOW, category=[{"coding": [{"code": "vital-signs"}]}])], []),
    ],
)
async def test_only_recent_events_give_items(practice, resources, kinds):
    await practice.receive(*resources)
    assert practice.kinds() == kinds


async def test_a_forbidden_record_is_not_requested_and_a_reclassification_gives_no_item(practice):
    restricted = await practice.receive(result(NOW, 6, "H"), compartment=SENSITIVE)
    assert (practice.items(), practice.requests) == ([], [])
    await practice.receive(result(NOW, 6, "H"), replaces=restricted)
    assert practice.items() == []
    general = await practice.receive(result(NOW, 5))
    await practice.receive(result(NOW, 5), replaces=general, compartment=SENSITIVE)
    assert practice.items() == []


async def test_a_correction_reopens_its_item_but_a_repair_and_a_transfer_do_not(practice):
    admission, first = await practice.receive(stay(NOW)), await practice.receive(result(NOW, 4))
    practice.acknowledge()
    await practice.receive(
        stay(NOW) | {"location": [{"location": {"display": "Ward 2"}}]}, replaces=admission
    )
    repaired = await practice.receive(result(NOW, 4, note=[{"text": "Venous"}]), replaces=first)
    assert practice.items() == []
    await practice.receive(result(NOW, 7, "HH", status="corrected"), replaces=repaired)
    (item,) = practice.items()
    assert (item.version, item.is_critical, [(part.value, part.change) for part in item.parts]) == (
        2,
        True,
        [("7 mmol/L", "corrected")],
    )


async def test_a_repair_that_replaces_a_resource_gives_no_item(practice):
    practice.do(following.end, ADA, following.REGISTRATION)
    converted = await practice.receive(result(NOW, 7, "HH"))
    practice.do(following.start, FAMILY_DOCTOR)
    practice.anchor({"resourceType": "Observation"}, replaces=converted, deleted=True)
    await practice.receive(result(NOW, 7, "HH"))
    assert practice.items() == []


async def test_after_a_restore_the_writer_finds_its_critical_results_again(practice):
    practice.do(following.end, ADA, following.REGISTRATION)
    record_id = practice.anchor(result(NOW, 7, "HH"), author=PRACTICE)
    practice.do(inbox.finish_check, inbox.Check(ADA, record_id.hex(), NOW_MS))
    for hook in inbox.SCHEMA.restore_hooks:
        practice.do(hook, False)
    await practice.checker.job.run_once()
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == ["result!"]


async def test_a_result_that_was_corrected_before_its_check_is_not_lost(practice):
    practice.anchor(result(NOW, 7, "HH"), replaces=practice.anchor(result(NOW, 7, "HH")))
    await practice.checker.job.run_once()
    assert practice.kinds() == ["result!"]


async def test_a_moved_record_reopens_its_item_and_an_erased_one_vanishes(practice):
    misfiled, erased = await practice.receive(result(NOW, 7, "HH")), await practice.receive(letter(NOW))
    await practice.erase(erased)
    assert practice.kinds() == ["result!"]
    practice.acknowledge()
    await practice.receive({"resourceType": "Observation"}, replaces=misfiled, deleted=True)
    assert [(part.title, part.value, part.change) for part in practice.items()[0].parts] == [
        ("Potassium", "", "withdrawn")
    ]
    await practice.erase(misfiled)
    assert [(part.title, part.change) for part in practice.items()[0].parts] == [("", "withdrawn")]


async def test_after_the_patients_stop_nothing_is_read(practice):
    first = await practice.receive(result(NOW, 4))
    practice.do(following.stop, ADA, NOW_MS)
    practice.do(following.start, ORDER)
    await practice.receive(result(NOW, 5, status="corrected"), stay(NOW), replaces=first)
    assert [part.change for item in practice.items() for part in item.parts] == ["outdated"]
    assert (practice.requests, practice.do(following.followers_of, [ADA], NOW_MS)) == ([{first}], [])


async def test_an_orderer_gets_only_the_orders_results_and_must_acknowledge_them(practice):
    practice.order()
    await practice.receive(stay(NOW), result(NOW, 3, status="preliminary", identifier=ORDER_NUMBER))
    await practice.wait(DAY_MS)
    assert practice.kinds(MOSS) == ["overdue-order", "result"]
    member = {"reference": f"Observation/{len(practice.lines) + 1:032x}"}
    report = {
        "resourceType": "DiagnosticReport",
        "status": "final",
        "identifier": ORDER_NUMBER,
        "result": [member],
    }
    await practice.receive(result(NOW, 7, "HH"), report)
    (item,) = practice.items(MOSS)
    assert (item.is_critical, item.is_responsible, len(item.parts)) == (True, True, 3)


async def test_the_writer_must_acknowledge_a_critical_result_without_following_anybody(practice):
    practice.do(following.stop, ADA, NOW_MS)
    await practice.receive(result(NOW, 7, "HH"), result(NOW, 4), result(LAST_YEAR, 8, "HH"), author=PRACTICE)
    (item,) = practice.items(b"", inbox.ALL_CLINICIANS)
    assert (item.is_responsible, [part.value for part in item.parts]) == (True, ["7 mmol/L"])


@pytest.mark.parametrize("first_flag", ["HH", "H"])
async def test_the_writer_must_acknowledge_a_correction_that_a_stopped_follower_cannot_read(
    practice, first_flag
):
    first = await practice.receive(result(NOW, 6, first_flag), author=PRACTICE)
    practice.do(following.stop, ADA, NOW_MS)
    await practice.receive(result(NOW, 8, "HH", status="corrected"), author=PRACTICE, replaces=first)
    (item,) = practice.items(b"", inbox.ALL_CLINICIANS)
    assert (item.is_responsible, [part.value for part in item.parts]) == (True, ["8 mmol/L"])


@pytest.mark.parametrize(
    ("compartment", "receipt_sender", "kinds_at_first", "kinds_later"),
    [
        (GENERAL, HOSPITAL, [], []),
        (GENERAL, BEN, [], ["result!"]),
        (GENERAL, None, [], ["result!"]),
        (SENSITIVE, None, ["result!"], ["result!"]),
    ],
)
async def test_the_writer_steps_in_unless_the_orderer_sends_a_receipt(
    practice, compartment, receipt_sender, kinds_at_first, kinds_later
):
    practice.do(following.end, ADA, following.REGISTRATION)
    order_id = await practice.receive({"resourceType": "ServiceRequest"})
    based_on = [{"reference": f"ServiceRequest/{order_id.hex()}"}]
    record_id = await practice.receive(
        result(NOW, 7, "HH", basedOn=based_on), author=PRACTICE, compartment=compartment
    )
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == kinds_at_first
    if receipt_sender:
        receipt = member_notices.Notice(receipt_sender, "result-receipt", ADA, record_id)
        practice.do(member_notices.receive, receipt, NOW_MS)
    await practice.wait(5 * 60_000)
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == kinds_later


@pytest.mark.parametrize(("is_acknowledged", "kinds_at_last"), [(True, []), (False, ["result!"])])
async def test_the_writer_steps_in_if_nobody_at_the_orderer_acknowledges(
    practice, is_acknowledged, kinds_at_last
):
    practice.do(following.end, ADA, following.REGISTRATION)
    order_id = await practice.receive({"resourceType": "ServiceRequest"})
    based_on = [{"reference": f"ServiceRequest/{order_id.hex()}"}]
    record_id = await practice.receive(result(NOW, 7, "HH", basedOn=based_on), author=PRACTICE)
    practice.do(member_notices.receive, member_notices.Notice(HOSPITAL, STORED, ADA, record_id), NOW_MS)
    await practice.wait(5 * 60_000)
    await practice.wait(3 * ESCALATION_MS - 1)
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == []
    if is_acknowledged:
        receipt = member_notices.Notice(HOSPITAL, ACKNOWLEDGED, ADA, record_id)
        practice.do(member_notices.receive, receipt, NOW_MS)
    await practice.wait(1)
    assert practice.kinds(b"", inbox.ALL_CLINICIANS) == kinds_at_last


@pytest.mark.parametrize("obstacle", [None, "stop", "no clinician", "no order"])
async def test_only_an_orderer_whose_inbox_has_the_result_sends_a_receipt(practice, obstacle):
    if obstacle != "no order":
        practice.do(following.start, ORDER)
    if obstacle == "stop":
        practice.do(following.stop, ADA, NOW_MS)
    if obstacle == "no clinician":
        practice.clinicians = []
    record_id = await practice.receive(
        result(NOW, 7, "HH", identifier=ORDER_NUMBER), result(NOW, 4, identifier=ORDER_NUMBER)
    )
    receipts = [
        (notice.member, notice.subject)
        for notice in practice.do(due_values, member_notices.OUTBOX, member_notices.Notice, NOW_MS)
    ]
    assert receipts == ([] if obstacle else [(HOSPITAL, record_id)])


async def test_an_unacknowledged_critical_item_goes_to_the_team_and_then_to_everybody(practice):
    practice.do(inbox.put_setting, "teams", {"kidney": inbox.Team("Kidney", (LEE, MOSS))})
    await practice.receive(result(NOW, 7, "HH"), letter(NOW))
    await practice.wait(ESCALATION_MS - 1)
    await practice.receive(result(NOW, 8, "HH"))
    assert practice.kinds(MOSS, "kidney") == []
    await practice.wait(1)
    assert (practice.kinds(MOSS, "kidney"), practice.kinds(b"", "")) == (["result!"], [])
    await practice.wait(ESCALATION_MS)
    assert (practice.kinds(b"", ""), practice.kinds()) == (["result!"], ["letter", "result!"])


@pytest.mark.parametrize(("members", "team"), [((LEE, MOSS), "kidney"), ((LEE,), inbox.ALL_CLINICIANS)])
@pytest.mark.parametrize("has_left", [False, True])
async def test_the_team_gets_all_items_of_somebody_who_is_absent_or_has_left(
    practice, members, team, has_left
):
    practice.do(inbox.put_setting, "teams", {"kidney": inbox.Team("Kidney", members)})
    await practice.receive(letter(NOW))
    await practice.deadlines.pass_on()
    assert practice.kinds(MOSS, team) == []
    if has_left:
        practice.clinicians.remove(LEE)
    else:
        practice.do(inbox.put_setting, "absences", {LEE: NOW_MS + DAY_MS})
    await practice.deadlines.pass_on()
    assert practice.kinds(MOSS, team) == ["letter"]


async def test_a_repeated_check_doubles_nothing_and_a_failed_one_loses_nothing(practice):
    practice.unreachable = {ADA}
    bundle = await practice.receive(*admission_resources(NOW))
    assert practice.items() == []
    practice.unreachable, practice.now_ms = {BEN}, NOW_MS + 1_000
    await practice.checker.job.run_once()
    assert practice.kinds() == ["admission", "letter", "referral", "result!"]
    practice.acknowledge()
    practice.do(inbox.queue_check, inbox.Check(ADA, "again", NOW_MS, bundle))
    await practice.checker.job.run_once()
    assert practice.items() == []


def test_a_second_gateway_does_not_queue_an_event_again(practice):
    follower = Collector(SimpleNamespace(rpc=None), practice.database, None, None).job
    check, item = inbox.Check(ADA, "event", NOW_MS), JobItem(follower.name, b"event")

    def is_queued(bookmark):
        practice.do(inbox.finish_check, check)
        follower._advance(bookmark, item, [check], None)
        return bool(practice.do(lambda transaction: list(transaction.rows_of(inbox.CHECKS, ADA))))

    bookmarks = [
        Bookmark(Cursor(9, 0)),
        Bookmark(Cursor(9, 0)),
        Bookmark(Cursor(8, 0)),
        Bookmark(Cursor(8, 0), 1),
    ]
    assert list(map(is_queued, bookmarks)) == [True, False, False, True]


async def test_a_patients_erasure_deletes_her_followers_and_items(practice):
    await practice.receive(letter(NOW))
    practice.database.erase(ADA, [following.SCHEMA, inbox.SCHEMA])
    practice.do(following.start, FAMILY_DOCTOR)
    assert (practice.items(), practice.do(following.stored, [ADA], NOW_MS)) == ([], [])


@pytest.mark.parametrize(
    ("reason", "performers", "author", "kind"),
    [
        ("referral", (HOSPITAL,), PRACTICE, "overdue-order"),
        ("referral", (), PRACTICE, "overdue-order"),
        ("order", (HOSPITAL,), PRACTICE, "overdue-order"),
        ("referral", (HOSPITAL,), HOSPITAL, "letter"),
        ("referral", (PRACTICE,), PRACTICE, "letter"),
        ("order", (), PRACTICE, "letter"),
    ],
)
async def test_the_senders_own_letter_is_no_answer(practice, reason, performers, author, kind):
    practice.order(reason=reason, performers=performers)
    await practice.receive(letter(NOW, "11488-4", identifier=ORDER_NUMBER), author=author)
    await practice.wait(DAY_MS)
    assert practice.kinds(MOSS) == [kind]


async def test_a_repair_changes_an_item_without_opening_it_and_adds_none(practice):
    converted = await practice.receive(result(NOW, 4))
    practice.acknowledge()
    repaired = await practice.receive(result(NOW, 4.5), result(NOW, 5), replaces=converted, is_repair=True)
    (item,) = practice.do(inbox.of_patient, ADA)
    assert (item.state, [part.value for part in item.parts]) == ("done", ["4.5 mmol/L"])
    await practice.receive(result(NOW, 4.6, status="corrected"), replaces=repaired)
    assert practice.kinds() == ["result"]


async def test_a_repair_hides_no_version_that_has_not_been_checked(practice):
    first = practice.anchor(result(NOW, 7, "HH"))
    repaired = await practice.receive(result(NOW, 7.1, "HH"), replaces=first, is_repair=True)
    assert practice.kinds() == ["result!"]
    practice.acknowledge()
    corrected = practice.anchor(result(NOW, 8, "HH"), replaces=repaired)
    await practice.receive(result(NOW, 8.1, "HH"), replaces=corrected, is_repair=True)
    assert practice.kinds() == ["result!"]


async def test_a_generated_health_card_is_no_letter(practice):
    files = [{"attachment": {"contentType": kind}} for kind in ("image/png", "application/smart-health-card")]
    await practice.receive(letter(NOW, "11369-6", content=files))
    assert practice.kinds() == []
    await practice.receive(letter(NOW, "11369-6"))
    assert practice.kinds() == ["letter"]


@pytest.mark.parametrize(
    ("elements", "shown"),
    [
        ({"dataAbsentReason": {"text": "Indeterminate"}}, "no value (Indeterminate)"),
        ({"valueQuantity": {"unit": "mmol/L"}}, "no value"),
        ({"valueSampledData": {"data": "1 2"}}, "sampled data, which only the source shows"),
        ({}, ""),
    ],
)
async def test_a_result_or_component_without_a_value_says_why(practice, elements, shown):
    observation = result(NOW)
    del observation["valueQuantity"]
    components = [
        {"code": {"text": "Phenotype"}, **elements},
        {"code": {"text": "Gene studied"}, "valueString": "TPMT"},
    ]
    await practice.receive(observation | elements, observation | {"component": components})
    assert {part.value for item in practice.items() for part in item.parts} == {
        shown,
        f"Phenotype {shown}".strip() + ", Gene studied TPMT",
    }


@pytest.mark.parametrize(
    ("compartment", "is_shown"), [(SENSITIVE, True), (b"another category", False), (GENERAL, False)]
)
async def test_a_correction_shows_the_earlier_value_only_within_its_category(practice, compartment, is_shown):
    practice.permitted |= {SENSITIVE, compartment}
    first = await practice.receive(result(NOW, 4), compartment=SENSITIVE)
    await practice.receive(result(NOW, 5, status="corrected"), replaces=first, compartment=compartment)
    (item,) = practice.items()
    assert [part.previous is not None for part in item.parts] == [is_shown]
