"""A staff merge joins searches, charts, blocks and deaths at the gateway, and its undo separates them again."""

import asyncio
import json
from dataclasses import replace

import pytest

from consilium.appkit import deaths
from consilium.client.linking.blocks import Extent
from consilium.gateway.protocols.bulk.wards.list_charts import open_readable_charts
from consilium.gateway.workflows.review.actions import Reviewer
from consilium.gateway.workflows.review.merge_service import MergeService
from consilium.ingest.review.store import ReviewQueue
from tests.unit.gateway.protocols.writes.desk import MRN, person
from tests.unit.gateway.workflows.review.merge_fixtures import HIV, clinic as clinic

pytestmark = [pytest.mark.integration, pytest.mark.extended]


async def test_both_numbers_find_the_patient_once_until_the_merge_is_undone(clinic):
    comparison = await clinic.staff(f"merges/{clinic.kept}/{clinic.retired}")
    assert [patient["numbers"] for patient in comparison["patients"]] == [["100"], ["200"]]
    assert (comparison["is_merged"], comparison["differing"]) == (False, [])
    first_merge, repeated_merge = await asyncio.gather(clinic.merge(), clinic.merge())
    assert first_merge == repeated_merge
    for _ in ("while the charts are closed", "while they are open"):
        assert await clinic.found_by("100") == await clinic.found_by("200") == [[clinic.kept]] * 4
        assert [patient["id"] for patient in await clinic.desk.search("Patient?family=Udall")] == [
            clinic.kept
        ]
        await clinic.chart_text(clinic.retired)
    listing = await clinic.staff("merges")
    assert (listing["merges"], listing["patients"].keys()) == ([first_merge], {clinic.kept, clinic.retired})
    await clinic.staff("merges/1/undo", {"reason": "They are cousins"})
    assert await clinic.found_by("200") == [[clinic.retired]] * 4


async def test_a_merged_number_without_an_account_finds_the_patient_until_the_merge_is_undone(clinic):
    service = MergeService(ReviewQueue(clinic.database), clinic.desk.care.north, Reviewer("Ann"), None)
    identifiers = [*person("", "322")["identifier"], *person("", "100")["identifier"]]
    merge = await service.merge_numbers(bytes.fromhex(clinic.kept), identifiers, "The sender merged them")
    assert await clinic.found_by("322") == await clinic.found_by("100") == [[clinic.kept]] * 4
    await service.undo(merge.number, "The sender was wrong")
    assert (await clinic.found_by("322"), await clinic.found_by("100")) == ([[]] * 4, [[clinic.kept]] * 4)


async def test_the_chart_has_both_accounts_records_and_an_undo_asks_about_the_new_ones(clinic):
    await clinic.write(clinic.retired, "AllergyIntolerance", {"text": "Penicillin"})
    clinic.desk.care.node.clock.wall_ms += 60_000
    await clinic.merge()
    await clinic.write(clinic.kept, "Condition", {"text": "Sprained ankle"})
    for account in (clinic.kept, clinic.retired):
        chart = await clinic.chart_text(account)
        assert ("Penicillin" in chart, "Sprained" in chart, "linked account" in chart) == (True, True, False)
    summary = await clinic.chart_text(clinic.kept, "$summary")
    assert ("Penicillin" in summary, f"Patient/{clinic.retired}" in summary) == (True, False)
    opened = await clinic.staff(f"charts/{clinic.kept}", {"automated": False})
    assert (opened["mark"], opened["linked"]) == ((await clinic.staff(f"charts/{clinic.kept}"))["mark"], [])
    allergies = json.dumps(await clinic.desk.endpoint.get(f"AllergyIntolerance?patient={clinic.kept}"))
    assert ("Penicillin" in allergies, "linked account" in allergies) == (True, False)
    for _ in range(2):
        await clinic.staff("merges/1/undo", {"reason": "They are cousins"})
    assert "Penicillin" not in await clinic.chart_text(clinic.kept)
    assert "Sprained" not in await clinic.chart_text(clinic.retired)
    assert opened["mark"] != (await clinic.staff(f"charts/{clinic.kept}"))["mark"]
    (review_item,) = ReviewQueue(clinic.database).page()
    assert review_item.kind == "merge-undone"
    assert [detail.location for detail in review_item.description.details] == [f"account {clinic.kept}"]


async def test_a_clinicians_launch_gets_both_accounts_and_a_patients_application_only_one(clinic):
    await clinic.write(clinic.retired, "AllergyIntolerance", {"text": "Penicillin"})
    await clinic.merge()
    clinic.desk.log_in("launched", "patient/*.rs", clinic.kept)
    chart = await clinic.chart_text(clinic.kept)
    assert ("Penicillin" in chart, f"linked account {clinic.retired}" in chart) == (True, False)
    await clinic.merge(403)
    askers = clinic.desk.endpoint.askers
    askers.one = replace(askers.one, is_patient_app=True)
    chart = await clinic.chart_text(clinic.kept)
    assert (clinic.retired in chart, "Penicillin" in chart) == (False, False)


async def test_a_block_in_either_account_hides_the_patient_and_cannot_be_escaped(clinic):
    await clinic.merge()
    await clinic.block(clinic.retired, await clinic.log_in_as_lee())
    assert await clinic.found_by("100") == [[]] * 4
    await clinic.desk.endpoint.get(f"Patient/{clinic.kept}/$everything", 403)
    await clinic.staff("merges/1/undo", {"reason": "I want to read the chart"}, 403)
    assert (await clinic.staff("merges"))["merges"] == []
    requester, accounts = clinic.desk.endpoint.askers.one, [bytes.fromhex(clinic.kept)]
    exported = open_readable_charts(clinic.desk.writes.charts, clinic.gate, requester, accounts)
    assert [batch async for batch in exported] == [[]]


async def test_a_block_of_a_category_hides_the_other_accounts_sensitive_records(clinic):
    await clinic.write(clinic.kept, "Condition", HIV)
    await clinic.write(clinic.kept, "AllergyIntolerance", {"text": "Penicillin"})
    await clinic.merge()
    lee = await clinic.log_in_as_lee()
    assert "HIV" in await clinic.chart_text(clinic.kept)
    await clinic.block(clinic.retired, lee, is_sensitive_only=True)
    chart = await clinic.chart_text(clinic.kept)
    assert ("HIV" in chart, "Penicillin" in chart) == (False, True)
    assert (await clinic.staff(f"charts/{clinic.kept}", {"automated": False}))["sensitive"] == []
    await clinic.staff("merges/1/undo", {"reason": "I want to read the chart"}, 403)


async def test_a_block_of_the_institution_leaves_it_its_own_records(clinic):
    await clinic.write(clinic.kept, "AllergyIntolerance", {"text": "Penicillin"})
    await clinic.merge()
    await clinic.log_in_as_lee()
    await clinic.block(clinic.retired, clinic.desk.care.north.identity)
    limit = await clinic.gate.merged_limit(clinic.desk.endpoint.askers.one, bytes.fromhex(clinic.kept))
    assert (limit.merged_block, limit.institution_block) == (Extent.NONE, Extent.ALL)
    assert "Penicillin" in await clinic.chart_text(clinic.kept)
    await clinic.staff("merges/1/undo", {"reason": "They are cousins"})


async def test_a_death_in_one_account_counts_for_both_until_the_merge_is_undone(clinic):
    clinic.desk.log_in("source")
    await clinic.desk.put(person("retired", "200") | {"deceasedBoolean": True}, 200)
    await clinic.desk.record()
    arguments = clinic.desk.care.north, clinic.database, [bytes.fromhex(clinic.kept)]
    await clinic.merge()
    assert await deaths.has_died(*arguments)
    await clinic.staff("merges/1/undo", {"reason": "They are cousins"})
    assert not await deaths.has_died(*arguments)


async def test_only_the_institutions_own_patients_can_be_merged(clinic):
    await clinic.staff("merges", {"survivor": clinic.kept, "retired": clinic.desk.who, "reason": "Same"}, 403)
    await clinic.staff("merges", {"survivor": clinic.kept, "retired": clinic.kept, "reason": "Same"}, 409)
    await clinic.staff("merges", {"survivor": clinic.kept, "retired": clinic.retired, "reason": ""}, 400)
    await clinic.staff("merges/7/undo", {"reason": "Wrong"}, 404)


async def test_a_search_for_one_kind_of_record_covers_both_accounts(clinic):
    async def conditions(query):
        return sorted(condition["code"]["text"] for condition in await clinic.desk.search(query))

    await clinic.write(clinic.kept, "Condition", {"text": "Asthma"})
    await clinic.write(clinic.retired, "Condition", HIV)
    await clinic.merge()
    for account, number in ((clinic.kept, "100"), (clinic.retired, "200")):
        for query in (
            f"Condition?patient={account}",
            f"Condition?subject={account}",
            f"Condition?subject=Patient/{account}&_include=Condition:subject",
            f"Condition?patient={clinic.kept},{clinic.retired}",
            f"Patient/{account}/Condition",
            f"Condition?patient.identifier={MRN}|{number}",
        ):
            bundle = await clinic.desk.endpoint.get(query)
            assert (bundle["total"], "linked account" in json.dumps(bundle)) == (2, False), query
    assert await conditions(f"Condition?patient={clinic.kept}&code=86406008") == ["HIV infection"]
    await clinic.block(clinic.kept, await clinic.log_in_as_lee(), is_sensitive_only=True)
    assert await conditions(f"Condition?patient={clinic.kept}") == ["Asthma"]
    clinic.desk.log_in("launched", "patient/*.rs", clinic.kept)
    launched_result = json.dumps(await clinic.desk.endpoint.get(f"Condition?patient={clinic.kept}"))
    assert ("HIV" in launched_result, f"linked account {clinic.retired}" in launched_result) == (True, False)


async def test_a_patient_with_both_numbers_updates_the_surviving_account(clinic):
    await clinic.merge()
    clinic.desk.log_in("source")
    identifiers = [*person("", "200")["identifier"], *person("", "100")["identifier"]]
    for resource_id, account in (("other", clinic.kept), ("kept", clinic.kept), ("retired", clinic.retired)):
        await clinic.desk.put(
            person(resource_id, "") | {"identifier": identifiers}, 201 if resource_id == "other" else 200
        )
        await clinic.desk.record()
        assert await clinic.desk.chart_id("Patient", resource_id) == account
    assert not ReviewQueue(clinic.database).page()
    clinic.desk.log_in("reader")
    assert await clinic.found_by("100") == await clinic.found_by("200") == [[clinic.kept]] * 4


async def test_the_audit_log_names_both_accounts_but_not_the_reason(clinic):
    await clinic.merge()
    await clinic.staff("merges/1/undo", {"reason": "They are cousins"})
    activities = [call.args[0] for call in clinic.audit.record.await_args_list]
    staff = clinic.desk.endpoint.askers.one.session.identity
    accounts = (bytes.fromhex(clinic.kept), bytes.fromhex(clinic.retired))
    assert [(activity.person, activity.patients) for activity in activities] == [(staff, accounts)] * 2
    assert ("undone" in repr(activities[1]), "cousins" in repr(activities)) == (True, False)
