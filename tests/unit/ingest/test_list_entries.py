"""Allergies and diagnoses that share a code are neither lost nor doubled when their list changes."""

import pytest

from consilium.ingest.matching.tables import FINGERPRINTS, SUMMARIES
from tests.unit.ingest.list_fixtures import LISTS, allergies, diagnoses, earlier_release, names
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.repair_fixtures import repair, send
from tests.unit.ingest.sources import Sources


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


@pytest.mark.parametrize("lists", ["AB B", "ABC BC", "ABC C"])
async def test_a_diagnosis_stays_if_its_list_gets_shorter(sources, lists):
    for hour, entries in enumerate(lists.split(), 1):
        await send(sources, "mllp", diagnoses(hour, *entries))
    assert await names(sources, "Condition") == sorted(entries)


@pytest.mark.parametrize("route", ["mllp", "file"])
@pytest.mark.parametrize("later_list", ["BA", "AB"])
async def test_deleting_a_diagnosis_keeps_another_with_its_code(sources, route, later_list):
    deletion = diagnoses(2, *later_list).replace("^A^L", f"^A^L{'|' * 18}D")
    await send(sources, route, diagnoses(1, "A", "B"), deletion)
    assert await names(sources, "Condition") == ["B"]


async def test_a_record_from_a_message_with_a_deletion_is_not_taken_for_a_manual_correction(sources):
    deletion = diagnoses(2, "A", "C").replace("^A^L", f"^A^L{'|' * 18}D")
    await send(sources, "mllp", diagnoses(1, "A", "B"), deletion, diagnoses(3, "D", "B"))
    assert await names(sources, "Condition") == ["B", "D"]


@pytest.mark.parametrize("first_list", ["AB", "BC"])
async def test_a_list_keeps_both_reactions_to_one_allergen(sources, first_list):
    two_reactions = allergies(2, "A", "A").replace("Anaphylaxis", "Rash", 1)
    await send(sources, "mllp", allergies(1, *first_list), two_reactions)
    assert await names(sources, "AllergyIntolerance") == ["A", *sorted({*first_list, "A"})]


async def test_an_allergy_from_an_earlier_release_is_followed_if_it_moves_and_changes(sources):
    with earlier_release():
        await send(sources, "mllp", allergies(1, "A", "B"))
    await send(sources, "mllp", allergies(2, "C", "B", "A", reaction="Rash"))
    assert await names(sources, "AllergyIntolerance") == ["A", "B", "C"]


async def test_a_repair_turns_no_allergy_from_an_earlier_release_into_another(sources):
    with earlier_release():
        await send(sources, "mllp", allergies(1, "A"), allergies(2, "B", "A"), allergies(3, "B", "D"))
    earlier_names = await names(sources, "AllergyIntolerance")
    plan = await repair(sources)
    assert (plan.originals > 0, await names(sources, "AllergyIntolerance")) == (True, earlier_names)


@pytest.mark.parametrize("kind", LISTS)
async def test_a_rebuilt_journal_knows_a_list(opened, kind):
    async with opened() as hospital:
        await send(Sources(hospital), "mllp", LISTS[kind](1, "A", "B"))
        with hospital.database.write() as transaction:
            transaction.execute(FINGERPRINTS.delete())
            transaction.execute(SUMMARIES.delete())
    async with opened() as hospital:
        sources = Sources(hospital)
        await send(sources, "mllp", LISTS[kind](2, "B", "A"))
        assert await names(sources, kind) == ["A", "B"]
