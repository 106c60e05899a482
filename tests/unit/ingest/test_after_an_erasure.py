"""An erased record stays out of the chart, and staff learn if that may keep out a different fact."""

import random
from datetime import UTC, datetime

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.session import Session
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.matching.conflicts import KEPT_OUT
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.review.unresolved import KEPT_OUT_RESULT, KEPT_OUT_TITLE
from tests.unit.ingest.correction_cases import adt, iam, note, potassium
from tests.unit.ingest.list_fixtures import LISTS, allergies, diagnoses, earlier_release, name_of, names
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.repair_fixtures import repair, send
from tests.unit.ingest.sources import Sources

CASES = {
    "result": ("Observation", lambda hour: potassium(hour, 4.1), lambda hour: potassium(hour, 6.9)),
    "preliminary result": (
        "Observation",
        lambda hour: potassium(hour, 4.1, "P"),
        lambda hour: potassium(hour, 6.9),
    ),
    "ordered result": (
        "Observation",
        lambda hour: potassium(hour, 4.1, numbers="|K1"),
        lambda hour: potassium(hour, 6.9, numbers="|K1"),
    ),
    "allergy": (
        "AllergyIntolerance",
        lambda hour: adt(hour, "AL1|1|DA|99999^Latex^L|MI|Rash"),
        lambda hour: allergies(hour, "Latex"),
    ),
    "note": ("DocumentReference", lambda hour: note(hour, "Continue."), lambda hour: note(hour, "Stop.")),
}
"""The resource type, the message of the erased fact, and the message of another fact."""


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


async def facts(sources, kind):
    """Return the lines of a type's current records, without the original messages."""
    return [
        line for line, resource in await sources.chart(kind) if "hl7-v2" not in str(resource.get("content"))
    ]


async def erase(sources, kind, name=""):
    named_lines = [line for line, resource in await sources.chart(kind) if name and name_of(resource) == name]
    (line,) = named_lines or await facts(sources, kind)
    wallets, session = ManagedWallets(sources.database), sources.session
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    patient = Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)
    await erasure.request(patient, "objected", record_ids=[line.record])


def notice_count(sources):
    return sum(item.description.message == KEPT_OUT for item in ReviewQueue(sources.database).page())


@pytest.mark.parametrize("route", ["mllp", "file"])
@pytest.mark.parametrize("case", CASES)
async def test_only_different_content_causes_a_notice_and_only_once(sources, case, route):
    kind, erased_fact, other_fact = CASES[case]
    await send(sources, route, erased_fact(1))
    await erase(sources, kind)
    await send(sources, route, erased_fact(2))
    assert (await facts(sources, kind), notice_count(sources)) == ([], 0)
    await send(sources, route, other_fact(3), other_fact(4))
    assert (await facts(sources, kind), notice_count(sources)) == ([], 1)


@pytest.mark.parametrize("resent_value", [4.1, 4.5])
async def test_no_version_of_an_erased_result_returns(sources, resent_value):
    await send(sources, "mllp", potassium(1, 4.1), potassium(2, 4.5, "C"))
    await erase(sources, "Observation")
    await send(sources, "mllp", potassium(3, resent_value))
    assert await sources.chart("Observation") == []


@pytest.mark.parametrize("kind", LISTS)
@pytest.mark.parametrize(
    ("first_list", "later_lists"),
    [
        ("A", "BA BA AB"),
        ("A", "B A AB BA"),
        ("BA", "AB ABC CBA"),
        ("AB", "BCA"),
        ("BA", "A AAB"),
        ("ABC", "BC C"),
    ],
)
async def test_an_erased_entry_stays_out_wherever_its_list_has_it(sources, kind, first_list, later_lists):
    await send(sources, "mllp", LISTS[kind](1, *first_list))
    await erase(sources, kind, "A")
    allergens = set(first_list)
    for hour, later_list in enumerate(later_lists.split(), 2):
        await send(sources, "mllp", LISTS[kind](hour, *later_list))
        allergens.update(later_list)  # An omitted allergy stays in the chart.
        expected = allergens if kind == "AllergyIntolerance" else set(later_list)
        assert await names(sources, kind) == sorted(expected - {"A"}), later_list
    assert notice_count(sources) == 0
    await repair(sources)
    assert await names(sources, kind) == sorted(expected - {"A"})


@pytest.mark.parametrize("later_lists", ["BA", "B A", "AB AB"])
async def test_an_erased_allergy_stays_out_if_it_changes(sources, later_lists):
    await send(sources, "file", allergies(1, "A"))
    await erase(sources, "AllergyIntolerance")
    for hour, later_list in enumerate(later_lists.split(), 2):
        await send(sources, "file", allergies(hour, *later_list, reaction="Rash"))
    assert (await names(sources, "AllergyIntolerance"), notice_count(sources)) == (["B"], 1)


@pytest.mark.parametrize("kind", LISTS)
async def test_an_erased_entry_stays_out_if_its_own_code_gets_another_name(sources, kind):
    await send(sources, "mllp", LISTS[kind](1, "A").replace("99999", "B20"))
    await erase(sources, kind)
    await send(sources, "mllp", LISTS[kind](2, "A in other words").replace("99999", "B20"))
    assert (await names(sources, kind), notice_count(sources)) == ([], 1)


@pytest.mark.parametrize("kind", LISTS)
async def test_an_erased_entry_from_an_earlier_release_stays_out_if_it_moves(sources, kind):
    with earlier_release():
        await send(sources, "mllp", LISTS[kind](1, "A"))
    await erase(sources, kind)
    await send(sources, "mllp", LISTS[kind](2, "B", "A"))
    assert await names(sources, kind) == ["B"]


@pytest.mark.parametrize("route", ["mllp", "file"])
@pytest.mark.parametrize(
    ("first_list", "later_list", "deleted"),
    [
        ("ABE", "BA", "B"),
        ("ABE", "BAE", "B"),
        ("EBA", "BA", "B"),
        ("EA", "AE", "E"),
        ("EAB", "AB", "B"),
        ("E", "BEA", "B"),
    ],
)
async def test_deleting_a_diagnosis_keeps_one_that_has_moved(sources, route, first_list, later_list, deleted):
    await send(sources, route, diagnoses(1, *first_list))
    await erase(sources, "Condition", "E")
    deletion = diagnoses(2, *later_list).replace(f"^{deleted}^L", f"^{deleted}^L{'|' * 18}D")
    await send(sources, route, deletion)
    assert await names(sources, "Condition") == ["A"]


async def test_a_diagnosis_stays_if_it_replaces_one_that_had_moved(sources):
    await send(sources, "mllp", diagnoses(1, *"BAE"))
    await erase(sources, "Condition", "E")
    deletion = diagnoses(3, *"CB").replace("^C^L", f"^C^L{'|' * 18}D")
    await send(sources, "mllp", diagnoses(2, *"CEA"), deletion)
    assert await names(sources, "Condition") == ["B"]


async def test_a_sender_can_delete_an_allergy_beside_an_erased_one(sources):
    await send(sources, "mllp", iam(1, "A"))
    await erase(sources, "AllergyIntolerance")
    await send(sources, "mllp", iam(2, "B"))
    assert await names(sources, "AllergyIntolerance") == ["B"]
    await send(sources, "mllp", iam(3, "B", "D"))
    assert await names(sources, "AllergyIntolerance") == []


@pytest.mark.parametrize(("flag", "held_values"), [("HH", [(KEPT_OUT_TITLE, "", True)]), ("N", [])])
async def test_clinicians_see_a_critical_result_that_an_erasure_keeps_out(sources, flag, held_values):
    def result(hour, value):
        return potassium(hour, value, day=today).replace("mmol/L|||", f"mmol/L||{flag}|")

    today = datetime.now(UTC).strftime("%Y%m%d")
    await send(sources, "mllp", result(1, 6.5))
    await erase(sources, "Observation")
    await send(sources, "mllp", result(2, 6.5), result(3, 6.9), result(4, 6.9))
    items = [item.description for item in ReviewQueue(sources.database).page()]
    held = [held for item in items if item.message == KEPT_OUT_RESULT for held in item.results]
    assert [(result.title, result.value, result.is_critical) for result in held] == held_values


@pytest.mark.integration
@pytest.mark.extended
@pytest.mark.parametrize("seed", range(60))
async def test_a_chart_has_the_last_of_several_random_diagnosis_lists(sources, seed):
    chance = random.Random(seed)
    route, first_list = chance.choice(["mllp", "file"]), [*chance.sample("AB", chance.randint(0, 2)), "E"]
    chance.shuffle(first_list)
    await send(sources, route, diagnoses(1, *first_list))
    await erase(sources, "Condition", "E")
    may_return = set()
    for hour in (2, 3):
        entries = chance.sample("ABCE", chance.randint(1, 4))
        deleted = chance.choice([*entries, "none", "none"])
        await send(
            sources, route, diagnoses(hour, *entries).replace(f"^{deleted}^L", f"^{deleted}^L{'|' * 18}D")
        )
        listed = [name for name in await names(sources, "Condition") if name not in may_return]
        assert listed == sorted(set(entries) - {deleted, "E"})
        if deleted == "E":  # After its sender has retracted a record, the next mention is a new statement.
            may_return = {"E"}
