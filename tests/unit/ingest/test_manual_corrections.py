"""A later message builds on the version that `records correct` has made current."""

import json
import shutil
from functools import partial

import pytest

from consilium.appkit import deaths
from consilium.client.operations.charts import erasure, moving
from consilium.client.operations.records import corrections
from consilium.client.operations.records.records import Payload, import_records
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL, RESTRICTED
from consilium.database import staff_merges
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.shared.queued.previews import Previews
from consilium.gateway.shared.state.corrected_deaths import corrected_deaths_job
from consilium.ingest.matching.conflicts import BOTH_STAY
from consilium.ingest.matching.corrected_details import (
    CORRECTION_REPLACED,
    CORRECTIONS_BASE,
    RECORD_REPLACED,
    REPETITION_SKIPPED,
)
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.queue.api import Change, IngestionBatch
from consilium.ingest.queue.import_leases import import_lease
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.conditions import Condition
from tests.unit.ingest.correction_cases import PENICILLIN, adt, potassium
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.queue.recorder_fixtures import cut_off
from tests.unit.ingest.repair_fixtures import repair, send, without
from tests.unit.ingest.sources import NORA, Sources, export, hl7, person

AMOXICILLIN = {"coding": [{"system": "http://www.nlm.nih.gov/research/umls/rxnorm", "code": "723"}]}
COLLAPSE = [{"manifestation": [{"text": "Collapse"}]}]
WITH_ONSET = "AL1|1|DA|7980^Penicillin G^RXNORM|||20200101"


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


@pytest.fixture(params=[True, False], ids=["message-in-between", "no-message-in-between"])
def correct(request):
    """The journal knows a correction as a version only if it first reads it after `records correct`."""
    return partial(replace_record, is_imported=request.param)


async def replace_record(sources, kind, elements, category=GENERAL, *, is_imported):
    """Replace the only record of a type with one that has other elements. None removes an element."""
    ((line, resource),) = await sources.chart(kind)
    record = await read_own_record(sources.session, line.record)
    resource = json.loads(record.raw) | {"id": "correction"} | elements
    raw = json.dumps({name: value for name, value in resource.items() if value is not None}).encode()
    header = record.header.__replace__(full_url="")
    imported = await import_records(
        sources.session, sources.account(), [Payload(raw, header, (category,))], unsorted=True
    )
    await sources.drain()
    if is_imported:  # Any import adds the record to the journal.
        await send(sources, "mllp", adt(0, f"PV1|1|O{'|' * 17}V2"))
    await corrections.correct(sources.session, {imported.records[0]: line.record})
    await sources.drain()


@pytest.mark.parametrize("route", ["mllp", "file"])
@pytest.mark.parametrize("has_died", [True, False])
async def test_a_new_name_keeps_the_corrected_vital_status(sources, correct, route, has_died):
    await send(sources, route, adt(1, death="" if has_died else "20260309|Y"))
    await correct(sources, "Patient", {"deceasedDateTime": "2026-03-09" if has_died else None})
    await send(sources, route, adt(2).replace("Gale^", "Gale-Marsh^"))
    await corrected_deaths_job(sources.session, sources.journal).run_once()
    ((_, patient),) = await sources.chart("Patient")
    assert (patient["name"][0]["family"], "deceasedDateTime" in patient) == ("Gale-Marsh", has_died)
    assert await deaths.has_died(sources.session, sources.database, [sources.account()]) == has_died


async def test_a_status_change_keeps_the_corrected_order(sources, correct):
    await send(sources, "mllp", hl7("ORM^O01", 1, "ORC|NW|P1", "OBR|1|P1||2823-3^K^LN"))
    await correct(sources, "ServiceRequest", {"code": {"text": "Sodium"}})
    await send(sources, "mllp", hl7("ORM^O01", 2, "ORC|HD|P1"))
    ((_, order),) = await sources.chart("ServiceRequest")
    assert (order["status"], order["code"]) == ("on-hold", {"text": "Sodium"})


async def preview(sources, message, kind):
    """Queue a message, and return the only resource of a type as readers see it while it waits."""
    async with import_lease(sources.database, sources.account()):
        await sources.mllp(message)
        queued = await Previews(sources.session, sources.journal).of(sources.account())
    payloads = (version.payload for run in queued.runs for version in run.versions)
    (payload,) = (payload for payload in payloads if payload.header.resource_type == kind)
    return payload


async def test_an_update_keeps_a_corrected_reaction_and_its_category_while_queued_and_afterwards(
    sources, correct
):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE}, RESTRICTED)
    payload = await preview(sources, adt(2, WITH_ONSET), "AllergyIntolerance")
    assert (json.loads(payload.raw)["reaction"], GENERAL in payload.classes) == (COLLAPSE, False)
    ((line, allergy),) = await sources.chart("AllergyIntolerance")
    assert (allergy["reaction"], await sources.is_general(line)) == (COLLAPSE, False)


async def test_a_queued_result_has_the_category_of_the_correction(sources, correct):
    await send(sources, "mllp", potassium(1, 4.1, numbers="|K1"))
    await correct(sources, "Observation", {}, RESTRICTED)
    assert GENERAL not in (await preview(sources, potassium(2, 4.5, "C", "|K1"), "Observation")).classes


async def test_a_message_without_news_leaves_the_correction(sources, correct):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    await send(sources, "mllp", adt(2, "AL1|1|DA|7980^Penicillin G^RXNORM"))
    assert [allergy["id"] for _, allergy in await sources.chart("AllergyIntolerance")] == ["correction"]


async def test_an_older_message_does_not_bring_back_a_corrected_death(sources, correct):
    await send(sources, "mllp", adt(2, death="20260309|Y"))
    await correct(sources, "Patient", {"deceasedDateTime": None})
    await send(sources, "mllp", adt(1, death="20260309|Y").replace("Gale^", "Gale-Marsh^"))
    assert ["deceasedDateTime" in patient for _, patient in await sources.chart("Patient")] == [False]


async def test_a_repair_leaves_what_an_update_has_kept_of_a_correction(sources, correct):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    await send(sources, "mllp", adt(2, WITH_ONSET))
    await repair(sources)
    assert [allergy["reaction"] for _, allergy in await sources.chart("AllergyIntolerance")] == [COLLAPSE]


def notice_count(sources, message=RECORD_REPLACED):
    return sum(item.description.message == message for item in ReviewQueue(sources.database).page())


async def test_a_reviewer_learns_that_an_update_has_replaced_a_corrected_allergen(sources):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await replace_record(
        sources, "AllergyIntolerance", {"code": AMOXICILLIN, "reaction": COLLAPSE}, is_imported=True
    )
    for hour, onset in enumerate(["2020", "2021"], start=2):
        await send(sources, "mllp", adt(hour, WITH_ONSET.replace("2020", onset)))
        ((_, allergy),) = await sources.chart("AllergyIntolerance")
        assert (allergy["reaction"], notice_count(sources)) == (COLLAPSE, 1)


async def test_both_allergens_stay_with_a_notice_if_the_journal_knows_the_corrected_one(sources):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await replace_record(sources, "AllergyIntolerance", {"code": AMOXICILLIN}, is_imported=False)
    await send(sources, "mllp", adt(2, WITH_ONSET))
    assert (len(await sources.chart("AllergyIntolerance")), notice_count(sources, BOTH_STAY)) == (2, 1)


async def test_a_repeated_allergy_leaves_a_corrected_allergen(sources, correct):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"code": AMOXICILLIN})
    await send(sources, "mllp", adt(2, PENICILLIN))
    assert [allergy["code"] for _, allergy in await sources.chart("AllergyIntolerance")] == [AMOXICILLIN]


async def test_a_repeated_allergy_leaves_the_correction_until_the_sender_changes_it(sources, correct):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    for message in (adt(2, PENICILLIN), adt(4, PENICILLIN), adt(3, WITH_ONSET)):
        await send(sources, "mllp", message)
        ((_, allergy),) = await sources.chart("AllergyIntolerance")
        assert (allergy["id"], notice_count(sources)) == ("correction", 0)
    await send(sources, "mllp", adt(5, f"{PENICILLIN}|20200101"))
    ((_, allergy),) = await sources.chart("AllergyIntolerance")
    assert (allergy["reaction"] != COLLAPSE, notice_count(sources)) == (True, 1)


async def test_a_reviewer_gets_one_notice_if_a_sender_keeps_repeating_a_corrected_allergy(sources):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await replace_record(sources, "AllergyIntolerance", {"reaction": COLLAPSE}, is_imported=False)
    for hour in (2, 3):
        await send(sources, "mllp", adt(hour, PENICILLIN))
        assert notice_count(sources, REPETITION_SKIPPED) == 1


async def test_a_return_to_an_earlier_reaction_is_reported_if_the_original_in_between_is_lost(sources):
    await send(sources, "mllp", adt(1, PENICILLIN))
    earlier_ids = {line.record for line in await sources.lines()}
    await sources.sdk(adt(2, "AL1|1|DA|7980^Penicillin G^RXNORM|MI|Rash").encode())
    ((allergy_line, _),) = await sources.chart("AllergyIntolerance")
    lost_ids = {line.record for line in await sources.lines()} - earlier_ids - {allergy_line.record}
    async with without(sources, list(lost_ids), is_lost=True):
        result = await sources.sdk(adt(3, PENICILLIN).encode())
    assert [entry.partition(":")[0] for entry in result.unapplied] == [
        f"AllergyIntolerance {allergy_line.record.hex()}"
    ]


async def test_a_conditional_update_in_a_file_is_no_manual_correction(sources):
    segment = "IAM|1|DA|7980^Penicillin G^RXNORM|SV|Anaphylaxis|{}|17^WARD^1.2.3.9^ISO"
    await send(sources, "mllp", adt(1, segment.format("A"), event="A60"))
    ((line, allergy),) = await sources.chart("AllergyIntolerance")
    resource = json.loads((await read_own_record(sources.session, line.record)).raw)
    ((_, patient),) = await sources.chart("Patient")
    identifier = "{system}|{value}".format(**allergy["identifier"][0])
    entries = [
        {
            "fullUrl": resource["patient"]["reference"],
            "resource": patient,
            "request": {"method": "POST", "url": "Patient"},
        },
        {
            "resource": resource | {"id": "update", "reaction": COLLAPSE},
            "request": {"method": "PUT", "url": f"AllergyIntolerance?identifier={identifier}"},
        },
    ]
    await send(
        sources,
        "file",
        json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}).encode(),
    )
    assert [allergy["reaction"] for _, allergy in await sources.chart("AllergyIntolerance")] == [COLLAPSE]
    await send(sources, "mllp", adt(2, segment.format("U"), event="A60"))
    assert [current["reaction"] for _, current in await sources.chart("AllergyIntolerance")] == [
        allergy["reaction"]
    ]


async def test_a_repeated_allergy_causes_no_notice_after_a_move(sources):
    await send(sources, "mllp", adt(1, PENICILLIN))
    ((line, _),) = await sources.chart("AllergyIntolerance")
    wallets = ManagedWallets(sources.database)
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    await moving.move(sources.session, line.record, [RESTRICTED], wallet=wallet)
    await sources.drain()
    await send(sources, "mllp", adt(2, PENICILLIN))
    assert (len(await current_allergies(sources)), ReviewQueue(sources.database).page()) == (1, [])


async def test_a_repeated_result_leaves_the_corrected_value(sources, correct):
    await send(sources, "mllp", potassium(1, 4.1, numbers="|K1"))
    await correct(sources, "Observation", {"valueQuantity": {"value": 6.1}})
    await send(sources, "mllp", potassium(2, 4.1, numbers="|K1"))
    assert [result["id"] for _, result in await sources.chart("Observation")] == ["correction"]


async def test_the_sdk_without_a_node_leaves_the_correction_of_a_repeated_allergy(sources, correct):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    await sources.sdk(adt(2, PENICILLIN).encode())
    assert [allergy["id"] for _, allergy in await sources.chart("AllergyIntolerance")] == ["correction"]


async def test_a_repeated_message_does_not_bring_back_a_corrected_death(sources, correct):
    await send(sources, "mllp", adt(1, death="20260309|Y"))
    await correct(sources, "Patient", {"deceasedDateTime": None})
    await corrected_deaths_job(sources.session, sources.journal).run_once()
    await send(sources, "mllp", adt(2, death="20260309|Y"))
    assert ["deceasedDateTime" in patient for _, patient in await sources.chart("Patient")] == [False]
    assert not await deaths.has_died(sources.session, sources.database, [sources.account()])


async def test_a_reviewer_learns_that_an_order_has_replaced_a_correction_after_a_status_change(
    sources, correct
):
    order = ("ORC|NW|P1", "OBR|1|P1||2823-3^K^LN")
    await send(sources, "mllp", hl7("ORM^O01", 1, *order))
    await correct(sources, "ServiceRequest", {"code": {"text": "Sodium"}})
    await send(sources, "mllp", hl7("ORM^O01", 2, "ORC|HD|P1"))
    assert notice_count(sources) == 0
    await send(sources, "mllp", hl7("ORM^O01", 3, "ORC|XO|P1", order[1]))
    ((_, resource),) = await sources.chart("ServiceRequest")
    assert (resource["code"] != {"text": "Sodium"}, notice_count(sources)) == (True, 1)


async def test_an_update_builds_on_the_senders_version_if_the_correction_is_lost(sources, correct):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    ((line, _),) = await sources.chart("AllergyIntolerance")
    async with without(sources, [line.record], is_lost=True):
        await send(sources, "mllp", adt(2, WITH_ONSET))
    ((_, allergy),) = await sources.chart("AllergyIntolerance")
    assert allergy["reaction"][0]["manifestation"] == [{"text": "Anaphylaxis"}]


async def test_the_sdk_reports_a_replaced_correction_itself_if_it_has_no_node(sources, correct):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    result = await sources.sdk(adt(2, WITH_ONSET).encode())
    assert [entry.partition(": ")[2] for entry in result.unapplied] == [RECORD_REPLACED]


async def test_the_sdk_reports_an_update_that_replaces_a_correction_as_applied(sources, correct):
    await send(sources, "file", export(NORA))
    await correct(sources, "Patient", {"gender": "other"})
    result = await sources.sdk(export(NORA | {"active": True}), node=sources.hospital.folder)
    assert (result.corrected, result.unapplied, notice_count(sources)) == (1, (), 1)


async def correct_at_reception(sources, elements):
    """Queue a new version of the Patient as the patient registry does, and return the id of its record."""
    ((line, _),), account = await sources.chart("Patient"), sources.account()
    change = Change(
        f"{CORRECTIONS_BASE}/Patient/{account.hex()}",
        json.dumps(NORA | {"id": account.hex()} | elements).encode(),
        condition=Condition(is_update=True, record=line.record),
    )
    choice = OperatorChoice(account, reason="Reception has checked the details.")
    await sources.hospital.road.take(
        IngestionBatch(bytes(32), "FHIR reception", (change,), sources.session, choice)
    )
    ((corrected_line, _),) = await sources.chart("Patient")
    return corrected_line.record


@pytest.mark.parametrize("has_node", [True, False])
async def test_the_sdk_lists_a_replaced_correction_by_reception(sources, has_node):
    await send(sources, "file", export(NORA))
    correction_id = await correct_at_reception(sources, {"gender": "other"})
    node = sources.hospital.folder if has_node else None
    result = await sources.sdk(export(NORA | {"active": True}), node=node)
    ((_, patient),) = await sources.chart("Patient")
    assert (result.corrected, patient["gender"]) == (1, "female")
    assert result.unapplied == (f"Patient {correction_id.hex()}: {CORRECTION_REPLACED}",)
    assert notice_count(sources, CORRECTION_REPLACED) == has_node


async def test_an_update_that_adopts_a_corrected_allergen_keeps_its_reaction(sources, correct):
    await send(sources, "mllp", adt(1, "IAM|1|DA|7980^Penicillin G^RXNORM|||A|17", event="A60"))
    await correct(sources, "AllergyIntolerance", {"code": AMOXICILLIN, "reaction": COLLAPSE})
    await send(sources, "mllp", adt(2, "IAM|1|DA|723^Amoxicillin^RXNORM|||U|17", event="A60"))
    ((_, allergy),) = await sources.chart("AllergyIntolerance")
    assert (allergy["id"] != "correction", allergy["reaction"]) == (True, COLLAPSE)


@pytest.mark.parametrize(
    ("routes", "is_corrected"),
    [(["mllp"], True), (["mllp"], False), (["file"], False), (["file", "mllp"], False)],
)
async def test_an_update_keeps_a_moved_reaction_and_only_a_correction_prevents_a_repair(
    sources, correct, routes, is_corrected
):
    await send(sources, routes[0], adt(0))
    await send(sources, routes[-1], adt(1, PENICILLIN))
    if is_corrected:
        await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    ((line, moved_allergy),) = await sources.chart("AllergyIntolerance")
    wallets = ManagedWallets(sources.database)
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    await moving.move(sources.session, line.record, [RESTRICTED], wallet=wallet)
    await sources.drain()
    await send(sources, "mllp", adt(2, WITH_ONSET))
    (allergy,) = await current_allergies(sources)
    assert (allergy["reaction"], "onsetDateTime" in allergy) == (moved_allergy["reaction"], True)
    assert notice_count(sources) == (await repair(sources, apply=False)).protected == is_corrected


async def current_allergies(sources):
    lines = [line for line in await sources.lines() if line.later is None and not line.erased]
    records = [await read_own_record(sources.session, line.record) for line in lines]
    return [record.resource for record in records if record.resource["resourceType"] == "AllergyIntolerance"]


async def test_an_update_keeps_a_correction_in_an_account_that_was_merged_into_another(sources, correct):
    duplicate = person("200", family="Marsh", born="1980-01-02")
    await send(sources, "file", export(duplicate))
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    survivor, retired = sources.account(duplicate), sources.account()
    decision = staff_merges.Decision("Ann", sources.session.clock_ms, "Both have the same passport.")
    sources.database.prepare(staff_merges.SCHEMA)
    with sources.database.write() as transaction:
        staff_merges.merge_accounts(transaction, survivor, retired, decision)
    await send(sources, "mllp", adt(2, WITH_ONSET))
    ((_, allergy),) = await sources.chart("AllergyIntolerance")
    assert (allergy["reaction"], allergy["onsetDateTime"]) == (COLLAPSE, "2020-01-01")
    assert (await sources.chart("AllergyIntolerance", duplicate), notice_count(sources)) == ([], 1)


async def test_an_update_and_a_repair_do_not_bring_back_an_erased_correction(sources, correct):
    await send(sources, "mllp", adt(1, PENICILLIN))
    await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
    ((line, _),) = await sources.chart("AllergyIntolerance")
    wallets, session = ManagedWallets(sources.database), sources.session
    wallet = wallets.open(wallets.of_account(sources.account()), str)
    patient = Session(session.rpc, session.genesis, wallet, clock_ms=lambda: session.clock_ms)
    await erasure.request(patient, "objected", record_ids=[line.record])
    await send(sources, "mllp", adt(2, WITH_ONSET))
    await repair(sources)
    assert (await sources.chart("AllergyIntolerance"), notice_count(sources)) == ([], 0)


async def test_an_update_and_a_repair_keep_a_correction_that_is_newer_than_a_restored_backup(
    opened, correct, tmp_path
):
    async with opened() as hospital:
        await send(Sources(hospital), "mllp", adt(1, PENICILLIN))
    shutil.copytree(tmp_path / "database", tmp_path / "backup")
    async with opened() as hospital:
        await correct(Sources(hospital), "AllergyIntolerance", {"reaction": COLLAPSE})
    shutil.rmtree(tmp_path / "database")
    (tmp_path / "backup").rename(tmp_path / "database")
    async with opened() as hospital:
        sources = Sources(hospital)
        await send(sources, "mllp", adt(2, WITH_ONSET))
        await repair(sources)
        ((_, allergy),) = await sources.chart("AllergyIntolerance")
        assert (allergy["reaction"], allergy["onsetDateTime"]) == (COLLAPSE, "2020-01-01")


@pytest.mark.parametrize("is_corrected", [True, False])
async def test_an_interrupted_update_causes_a_notice_only_if_it_replaces_a_correction(
    opened, correct, monkeypatch, is_corrected
):
    async with opened() as hospital:
        sources = Sources(hospital)
        await send(sources, "mllp", adt(1, PENICILLIN))
        if is_corrected:
            await correct(sources, "AllergyIntolerance", {"reaction": COLLAPSE})
        ((_, earlier_allergy),) = await sources.chart("AllergyIntolerance")
    async with opened(records=False) as hospital:
        await Sources(hospital).mllp(adt(2, WITH_ONSET))
    await cut_off(opened, monkeypatch, "wait")
    async with opened() as hospital:
        sources = Sources(hospital)
        ((_, allergy),) = await sources.chart("AllergyIntolerance")
        assert (allergy["reaction"], allergy["onsetDateTime"]) == (earlier_allergy["reaction"], "2020-01-01")
        assert notice_count(sources) == is_corrected
