"""Every route of the ingestion derives care relationships and deaths from what it records."""

from datetime import UTC, datetime
from unittest import mock

import pytest

from consilium.appkit import deaths
from consilium.client.operations.records import corrections
from consilium.client.session import Session
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import care_relationships, recorded_deaths
from consilium.database.care_relationships import AFTER_CARE_MS, BEFORE_CARE_MS
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.gateway.shared.state.corrected_deaths import corrected_deaths_job
from consilium.ingest.chart_journal import ChartJournal
from consilium.ingest.matching.care_events import care_of
from consilium.ingest.queue.api import Change
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from tests.unit.ingest.queue.pipeline_fixtures import opened as opened
from tests.unit.ingest.sources import NORA, Sources, export, hl7

NURSE = b"n" * 16
ADMISSION = {
    "resourceType": "Encounter",
    "id": "stay-00000000000000000001",
    "status": "in-progress",
    "class": {"code": "IMP"},
    "subject": {"reference": "Patient/p100"},
}
ORDER = {"resourceType": "ServiceRequest", "status": "active", "intent": "order"}


@pytest.fixture
def database_setting(database_url):
    return database_url


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


def time_at(days):
    return datetime.fromtimestamp((wall_ms() + days * DAY_MS) // 1_000, UTC)


def relationships(sources):
    with sources.database.read() as transaction:
        return care_relationships.of_patients(transaction, [sources.account()], 0)[sources.account()]


def covering(sources, after_ms=0):
    time_ms = wall_ms() + after_ms
    return sorted(
        relationship.kind for relationship in relationships(sources) if relationship.covers(NURSE, time_ms)
    )


async def send(sources, route, *contents):
    for content in contents:
        await getattr(sources, route)(content)
        await sources.drain()


@pytest.mark.extended
@pytest.mark.parametrize("route", ["mllp", "file"])
async def test_hl7_messages_start_and_cancel_relationships(sources, route):
    now, next_week = (f"{time_at(days):%Y%m%d%H%M%S}+0000" for days in (0, 7))
    stay, old_stay = f"PV1|1|I{'|' * 17}V1{'|' * 25}{now}", f"PV1|1|I{'|' * 17}V0{'|' * 25}20190101"
    booking, referral = f"SCH|B1|B1|||||||30|min|^^^{next_week}", f"RF1|P|R|Med^Medical|||R1|{now}"
    await send(sources, route, hl7("ADT^A01", 1, old_stay))
    assert relationships(sources) == []
    await send(
        sources,
        route,
        hl7("ADT^A01", 2, stay),
        hl7("SIU^S12", 2, booking),
        hl7("ORM^O01", 2, f"ORC|NW|P1|||||||{now}", "OBR|1|P1||2823-3^K^LN"),
        hl7("OML^O21", 2, f"ORC|NW|P2|||||||{now}", "OBR|1|P2||2951-2^Na^LN"),
        hl7("REF^I12", 2, referral),
    )
    assert covering(sources) == ["admission", "order", "order", "referral"]
    assert "booking" in covering(sources, 7 * DAY_MS - BEFORE_CARE_MS)
    await send(
        sources,
        route,
        hl7("ADT^A11", 3, stay),
        hl7("SIU^S15", 3, booking),
        hl7("ORM^O01", 3, "ORC|CA|P1", "ORC|CA|P2"),
        hl7("REF^I14", 3, referral),
    )
    assert covering(sources) == covering(sources, 7 * DAY_MS) == []


@pytest.mark.extended
async def test_the_connector_reports_a_sensitive_stay_its_end_and_its_deletion(sources):
    stay = ADMISSION | {"period": {"start": time_at(-20).isoformat()}}
    await sources.connector(NORA, stay)
    await sources.drain()
    assert (covering(sources, 60 * DAY_MS), relationships(sources)[0].is_general) == (["admission"], True)
    hiv = {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10-cm", "code": "B20"}]}
    await send(sources, "connector", stay | {"status": "finished", "reasonCode": [hiv]})
    assert [covering(sources, AFTER_CARE_MS + offset_ms) for offset_ms in (-DAY_MS, 0)] == [["admission"], []]
    assert not relationships(sources)[0].is_general
    await send(sources, "connector", Change(f"Encounter/{stay['id']}", None))
    assert covering(sources) == []


@pytest.mark.extended
async def test_imported_history_and_entries_of_an_unknown_creator_give_no_relationship(sources):
    last_week = {"start": time_at(-9).isoformat(), "end": time_at(-7).isoformat()}
    finished = ADMISSION | {"id": "finished", "status": "finished", "period": last_week}
    await send(sources, "file", export(NORA, finished, ADMISSION))
    await sources.rest(NORA, ADMISSION | {"id": "filed", "period": {"start": time_at(0).isoformat()}})
    await sources.drain()
    assert relationships(sources) == []


@pytest.mark.extended
async def test_a_recorded_death_lasts_until_it_is_corrected_and_is_found_after_an_upgrade(sources):
    def update(hour, death_indicator):
        return hl7("ADT^A08", hour).replace("19810412|F", f"19810412|F{'|' * 22}{death_indicator}")

    async def has_died():
        return await deaths.has_died(sources.session, sources.database, [sources.account()])

    await send(sources, "mllp", update(1, ""))
    assert not await has_died()
    await send(sources, "mllp", update(2, "Y"), hl7("ADT^A08", 3, f"PV1|1|O{'|' * 17}V2"))
    assert await has_died()
    with sources.database.write() as transaction:
        transaction.execute(recorded_deaths.PATIENTS.delete())
    await IndexBackfill(sources.journal, sources.session).run()
    assert await has_died()
    await send(sources, "mllp", update(4, "N"))
    assert not await has_died()


@pytest.mark.parametrize(
    "elements", [{"intent": "proposal"}, {"status": "draft"}, {"status": "revoked"}, {"doNotPerform": True}]
)
def test_only_a_standing_order_is_care(elements):
    assert care_of(ORDER, 1) is not None
    assert care_of(ORDER | elements, 1) is None


def test_an_order_from_the_ehr_is_its_requesters_own():
    assert care_of(ORDER | {"requester": {"reference": f"Practitioner/{NURSE.hex()}"}}, 1).creators == (
        NURSE,
    )


def hl7_time(days):
    return f"{time_at(days):%Y%m%d%H%M%S}+0000"


def stay_message(event, sent_days, admitted_days, discharged_days=None):
    """Return a message about an inpatient stay. Its times are days from now."""
    discharge = "" if discharged_days is None else hl7_time(discharged_days)
    visit = f"PV1|1|I{'|' * 17}V1{'|' * 25}{hl7_time(admitted_days)}|{discharge}"
    return hl7(f"ADT^{event}", 1, visit).replace("20260310010000+0000", hl7_time(sent_days))


async def is_dead(sources):
    return await deaths.has_died(sources.session, sources.database, [sources.account()])


@pytest.mark.extended
async def test_todays_transfer_shows_that_a_stay_of_200_days_continues(sources):
    await send(sources, "mllp", stay_message("A01", -200, -200))
    assert relationships(sources) == []
    await send(sources, "mllp", stay_message("A02", 0, -200) + "PV2||||||||||||Rehabilitation\r")
    assert covering(sources, 60 * DAY_MS) == ["admission"]


@pytest.mark.extended
async def test_a_stay_outlasts_its_planned_end_but_an_old_stay_in_todays_export_is_history(sources):
    old_stay = ADMISSION | {"id": "old", "period": {"start": time_at(-400).isoformat()}}
    await send(sources, "file", export(NORA, old_stay | {"meta": {"lastUpdated": time_at(0).isoformat()}}))
    assert relationships(sources) == []
    stay = ADMISSION | {"period": {"start": time_at(-60).isoformat(), "end": time_at(-40).isoformat()}}
    moved = {
        "meta": {"lastUpdated": time_at(0).isoformat()},
        "location": [{"location": {"display": "Ward 2"}}],
    }
    await send(sources, "connector", NORA, stay, stay | moved)
    assert covering(sources, 60 * DAY_MS) == ["admission"]


@pytest.mark.extended
async def test_a_cancelled_discharge_that_repeats_its_time_resumes_the_stay(sources):
    await send(sources, "mllp", stay_message("A01", -5, -5), stay_message("A03", -2, -5, -2))
    assert covering(sources, 60 * DAY_MS) == []
    await send(sources, "mllp", stay_message("A13", -1, -5, -2))
    assert [encounter["status"] for _, encounter in await sources.chart("Encounter")] == ["in-progress"]
    assert covering(sources, 60 * DAY_MS) == ["admission"]


@pytest.mark.extended
async def test_a_patient_who_is_admitted_at_the_upgrade_has_a_relationship_until_it_is_cancelled(sources):
    last_week = {"start": time_at(-9).isoformat(), "end": time_at(-7).isoformat()}
    await send(sources, "mllp", stay_message("A01", -5, -5))
    await send(sources, "file", export(NORA, ADMISSION | {"status": "finished", "period": last_week}))
    with sources.database.write() as transaction:
        for table in (recorded_deaths.PATIENTS, care_relationships.RELATIONSHIPS):
            transaction.execute(table.delete())
    session = sources.session
    await IndexBackfill(
        sources.journal, Session(session.rpc, session.genesis, session.wallet, clock_ms=wall_ms)
    ).run()
    assert covering(sources) == ["admission"]
    await send(sources, "mllp", stay_message("A11", 0, -5))
    assert covering(sources) == []


@pytest.mark.extended
@pytest.mark.parametrize("has_node", [True, False])
async def test_records_that_the_journal_lacks_report_care_and_a_death_and_its_correction(sources, has_node):
    """The journal lacks the SDK's records, just as it lacks those that are newer than a restored backup."""

    async def write_with_sdk(*resources):
        await sources.sdk(export(*resources), node=sources.hospital.folder if has_node else None)
        await sources.drain()
        if not has_node:
            await send(sources, "file", export(*resources))  # The import skips these as duplicates.

    await send(sources, "file", export(NORA))
    stay = ADMISSION | {"period": {"start": time_at(-2).isoformat()}}
    await write_with_sdk(NORA | {"deceasedBoolean": True}, stay)
    assert (await is_dead(sources), covering(sources)) == (True, ["admission"])
    await write_with_sdk(NORA | {"deceasedBoolean": False}, stay | {"status": "cancelled"})
    assert (await is_dead(sources), covering(sources)) == (False, [])


@pytest.mark.extended
@pytest.mark.parametrize("is_repeated", [True, False])
async def test_a_death_whose_first_import_failed_can_be_corrected(sources, monkeypatch, is_repeated):
    async def refuse(*arguments, **options):
        raise Refused("rpc.unreachable", "the node is down")

    death = export(NORA | {"deceasedBoolean": True})
    await send(sources, "file", export(NORA))
    with monkeypatch.context() as patch:
        patch.setattr("consilium.ingest.driver.recording.import_records", refuse)
        with pytest.raises(Refused, match="unreachable"):
            await sources.file(death)
    if is_repeated:
        await send(sources, "file", death)
        assert await is_dead(sources)
    await send(sources, "file", export(NORA | {"deceasedBoolean": False}))
    assert not await is_dead(sources)


@pytest.mark.parametrize("is_death_repeated", [True, False])
async def test_a_death_holds_if_the_import_of_an_update_fails(sources, is_death_repeated):
    dead_nora = NORA | {"deceasedBoolean": True}
    await send(sources, "file", export(dead_nora))
    with (
        mock.patch(
            "consilium.ingest.driver.recording.import_records", side_effect=Refused("rpc.unreachable")
        ),
        pytest.raises(Refused, match="unreachable"),
    ):
        await sources.file(export((dead_nora if is_death_repeated else NORA) | {"gender": "other"}))
    assert await is_dead(sources)
    await send(sources, "file", export(dead_nora))
    assert await is_dead(sources)


@pytest.mark.integration
async def test_a_death_holds_if_its_queued_correction_is_refused(sources):
    await send(sources, "connector", NORA | {"deceasedBoolean": True})
    with mock.patch(
        "consilium.ingest.driver.recording.import_records", side_effect=Refused("writing.stopped")
    ):
        await send(sources, "connector", NORA)
    assert await is_dead(sources)


async def test_the_upgrade_restores_a_death_that_a_failed_import_removed(sources):
    await send(sources, "file", export(NORA | {"deceasedBoolean": True}))
    with (
        mock.patch(
            "consilium.ingest.driver.recording.import_records", side_effect=Refused("rpc.unreachable")
        ),
        pytest.raises(Refused, match="unreachable"),
    ):
        await sources.file(export(NORA))
    with sources.database.write() as transaction:  # Version 0.5.0 did this before it wrote the update.
        recorded_deaths.put(transaction, sources.account(), [])
    await IndexBackfill(sources.journal, sources.session).run()
    assert await is_dead(sources)


async def test_a_correction_ends_a_death_although_its_import_stops_after_writing(sources):
    await send(sources, "file", export(NORA | {"deceasedBoolean": True}))
    with (
        mock.patch.object(ChartJournal, "after_writing", side_effect=Refused("database.unreachable")),
        pytest.raises(Refused, match="unreachable"),
    ):
        await sources.file(export(NORA))
    await sources.drain()
    await corrected_deaths_job(sources.session, sources.journal).run_once()
    assert not await is_dead(sources)


async def test_an_old_file_does_not_bring_back_a_corrected_death(sources):
    death = export(NORA | {"deceasedBoolean": True, "meta": {"lastUpdated": "2026-03-01T00:00:00Z"}})
    correction = export(NORA | {"deceasedBoolean": False, "meta": {"lastUpdated": "2026-03-02T00:00:00Z"}})
    for file in (death, correction, death):
        await send(sources, "file", file)
    assert not await is_dead(sources)


@pytest.mark.parametrize(("is_deceased", "is_before_upgrade"), [(False, False), (False, True), (True, True)])
async def test_a_correction_by_another_record_decides_a_death(sources, is_deceased, is_before_upgrade):
    job = corrected_deaths_job(sources.session, sources.journal)
    if not is_before_upgrade:
        await job.run_once()
    death = export(NORA | {"deceasedBoolean": True})
    await send(sources, "file", death)
    await send(
        sources, "file", export(NORA | {"id": "other", "gender": "other", "deceasedBoolean": is_deceased})
    )
    ids_by_gender = {patient["gender"]: line.record for line, patient in await sources.chart("Patient")}
    await corrections.correct(sources.session, {ids_by_gender["other"]: ids_by_gender[NORA["gender"]]})
    await sources.drain()
    await job.run_once()
    assert await is_dead(sources) == is_deceased
    await send(sources, "file", death)
    assert await is_dead(sources) == is_deceased
