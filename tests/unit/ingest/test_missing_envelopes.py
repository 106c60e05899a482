"""After a restore, nothing changes a chart on the strength of a record that the node has yet to fetch."""

from contextlib import nullcontext
from unittest.mock import AsyncMock, MagicMock, Mock, patch

import pytest

from consilium.cli.sharing import index_command
from consilium.contracts.records import records
from consilium.database import recorded_deaths
from consilium.database.exchange import registrations
from consilium.database.exchange.schema import REGISTRATIONS
from consilium.gateway.shared.queued.notices import QueuedNotices, _Waiting
from consilium.gateway.shared.queued.previews import Previews
from consilium.gateway.workflows.review import later_writes
from consilium.ingest.matching import catching_up
from consilium.ingest.matching.exchange_backfill import load_registration
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.queue import leases, pending_parts, pipeline
from consilium.ingest.queue.recorder import QueueRecorder
from consilium.ledger.errors import Refused
from tests.unit.ingest.correction_cases import PENICILLIN, adt, potassium
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.repair_fixtures import (
    confidentiality,
    current_facts,
    general_letters,
    letter,
    reclassify,
    repair,
    send,
    without,
)
from tests.unit.ingest.sources import NORA, Sources, export, observation, person

pytestmark = [pytest.mark.integration, pytest.mark.extended]

BARE_PENICILLIN = "AL1|1|DA|7980^Penicillin G^RXNORM"
DEAD = "20260309|Y"
REPAIRING = r"vault\.repairing"


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


def notices_of(sources):
    previews = Previews(sources.session, sources.journal)
    return QueuedNotices(sources.session, sources.journal, previews, Mock(repeatable_work=nullcontext), None)


def counts_as_dead(sources):
    with sources.database.read() as transaction:
        return bool(recorded_deaths.among(transaction, [sources.account()]))


async def record_ids(sources, kind):
    return [line.record for line, _ in await sources.chart(kind)]


async def criticalities(sources):
    return [resource.get("criticality") for _, resource in await sources.chart("AllergyIntolerance")]


async def test_a_routine_update_waits_and_keeps_a_reaction_and_a_death(sources):
    await send(sources, "mllp", adt(1, PENICILLIN, death="20260309|Y"))
    facts = await current_facts(sources)
    async with without(sources, [line.record for line in await sources.lines()]) as has_asked:
        await sources.mllp(adt(2, BARE_PENICILLIN))
        await has_asked.wait()
    assert (await criticalities(sources), await current_facts(sources)) == (["high"], facts)
    assert facts["death"]


@pytest.mark.parametrize(
    ("recorded_death", "updates"),
    [
        (DEAD, [("", True), ("", True)]),
        (DEAD, [(DEAD, True), ("", True)]),
        ("", [(DEAD, True), ("", True)]),
        ("", [(DEAD, True), ("|N", False)]),
        (DEAD, [("|N", False), ("", False)]),
    ],
)
async def test_a_death_and_its_correction_count_while_updates_wait(sources, recorded_death, updates):
    await send(sources, "mllp", adt(1, death=recorded_death))
    account, notices = sources.account(), notices_of(sources)
    async with without(sources, await record_ids(sources, "Patient")) as has_asked:
        for hour, (death, is_dead) in enumerate(updates, start=2):
            await sources.mllp(adt(hour, death=death).replace("Gale^", f"Gale{'-Marsh' * hour}^"))
            await has_asked.wait()
            await notices._handle(_Waiting(account, 0))
            assert counts_as_dead(sources) == is_dead
        for _ in range(2):  # The second retry of the import has begun after the notice.
            has_asked.clear()
            await has_asked.wait()
        assert counts_as_dead(sources) == is_dead
    await sources.drain()
    assert counts_as_dead(sources) == is_dead


async def test_waiting_patients_with_critical_results_leave_the_slots_to_the_others(opened, monkeypatch):
    def about(number, message):
        return message.replace("A-100-77", f"A-{number}-77").replace("Gale^", f"{chr(64 + number) * 5}^")

    monkeypatch.setattr(pipeline, "CONCURRENT_PATIENTS_MAX", 2)
    monkeypatch.setattr(leases, "UNSORTED_MAX", 0)
    async with opened() as hospital:
        sources, waiting_numbers = Sources(hospital), (1, 2, 3, 4)
        await send(sources, "mllp", *(about(number, adt(1, PENICILLIN)) for number in (*waiting_numbers, 9)))
        lines = [line for number in waiting_numbers for line in await sources.lines(person(str(number)))]
        async with without(sources, [line.record for line in lines]) as has_asked:
            for number in waiting_numbers:
                critical_result = potassium(3, 7.9, numbers=f"|K{number}").replace("mmol/L||", "mmol/L||HH")
                await sources.mllp(about(number, adt(2, BARE_PENICILLIN)), about(number, critical_result))
            await has_asked.wait()
            await sources.mllp(about(9, potassium(3, 4.1)))
            account = sources.account(person("9"))
            while await sources.database.query(pending_parts.number_range, sources.database, account):
                await hospital.care.tick()
            assert pending_parts.number_range(sources.database, sources.account(person("1")))


async def test_an_update_does_not_wait_for_a_record_that_no_node_has(sources):
    await send(sources, "mllp", adt(1, PENICILLIN))
    async with without(sources, await record_ids(sources, "AllergyIntolerance"), is_lost=True):
        await send(sources, "mllp", adt(2, BARE_PENICILLIN))
        assert await criticalities(sources) == [None]


async def test_a_record_opens_if_its_repair_ends_during_the_read(sources):
    await sources.rest(NORA)
    (record_id,) = await record_ids(sources, "Patient")
    rpc = sources.session.rpc
    envelope = await rpc.get_envelope((await sources.session.state(records.RECORDS, record_id)).envelope)
    with patch.object(rpc, "get_envelope", side_effect=[Refused("vault.unknown"), envelope, envelope]):
        assert (await read_own_record(sources.session, record_id)).resource["birthDate"] == NORA["birthDate"]


async def test_a_letter_is_not_reclassified_without_its_author(sources):
    department = {"resourceType": "Organization", "id": "ward", "name": "Department of Psychiatry"}
    await sources.rest(
        NORA, department, letter("one", "Stop ramipril.", author=[{"reference": "Organization/ward"}])
    )
    async with without(sources, await record_ids(sources, "Organization")):
        with pytest.raises(Refused, match=REPAIRING):
            await reclassify(sources, "apply")
    assert await general_letters(sources) == set()


async def test_a_confidential_patient_stays_hidden_from_the_exchange(sources):
    await sources.rest(NORA | {"meta": confidentiality("R")})
    patient_ids = await record_ids(sources, "Patient")
    with sources.database.write() as transaction:
        transaction.execute(REGISTRATIONS.delete())
    async with without(sources, patient_ids):
        with pytest.raises(Refused, match=REPAIRING):
            await load_registration(sources.session, sources.journal, sources.account())
    assert (await load_registration(sources.session, sources.journal, sources.account())).is_hidden


@pytest.mark.parametrize("code", ["vault.unknown", "vault.damaged"])
async def test_work_waits_for_an_unreadable_record_only_until_it_is_lost(sources, code):
    await sources.rest(NORA)
    (patient_id,) = await record_ids(sources, "Patient")
    async with without(sources, [patient_id], code=code):
        with pytest.raises(Refused, match=REPAIRING):
            await read_own_record(sources.session, patient_id)
    async with without(sources, [patient_id], code=code, is_lost=True):
        assert await read_own_record(sources.session, patient_id) is None


async def test_a_queued_death_ends_if_a_newer_file_overtakes_it(sources):
    def version(day, **fields):
        return NORA | {"meta": {"lastUpdated": f"2026-03-0{day}T00:00:00Z"}} | fields

    await send(sources, "connector", version(1))
    with patch.object(QueueRecorder, "record", side_effect=Refused("rpc.unreachable")):
        await sources.connector(version(2, deceasedBoolean=True))
        await notices_of(sources)._handle(_Waiting(sources.account(), 0))
        assert counts_as_dead(sources)
        await sources.file(export(version(3, deceasedBoolean=False)))
    await sources.drain()
    assert not counts_as_dead(sources)


async def test_the_indexing_queues_the_other_patients_and_then_fails(sources, monkeypatch):
    monkeypatch.setattr(index_command, "ACCOUNTS_AT_ONCE", 1)
    other = person("200", "Wardlow", "Ines", "1970-01-02")
    for patient in (NORA, other):
        await sources.rest(patient)
    patient_ids = await record_ids(sources, "Patient")
    accounts = [sources.account(), sources.account(other)]
    with sources.database.write() as transaction:
        transaction.execute(REGISTRATIONS.delete())
    async with without(sources, patient_ids):
        with pytest.raises(Refused, match=REPAIRING):
            await index_command._queue_all(sources.session, sources.journal, accounts, MagicMock())
    with sources.database.read() as transaction:
        assert [bool(registrations.find(transaction, account)) for account in accounts] == [False, True]


@pytest.mark.parametrize("is_lost", [False, True])
async def test_a_repair_keeps_the_details_from_a_missing_original(sources, is_lost):
    await send(sources, "mllp", adt(1, PENICILLIN), adt(2, "AL1|1|DA|7980^Penicillin G^RXNORM||Rash"))
    first_id = next(
        version.record for version in sources.journal.recorded(sources.account()) if version.is_original
    )
    async with without(sources, [first_id], is_lost=is_lost):
        if is_lost:
            assert (await repair(sources)).unreadable == [(first_id, "vault.unknown")]
        else:
            with pytest.raises(Refused, match=REPAIRING):
                await repair(sources)
    assert await criticalities(sources) == ["high"]


async def test_a_replay_waits_for_the_later_writes(sources):
    await sources.rest(NORA, observation("pulse", 60))
    session, pulse_ids = sources.session, await record_ids(sources, "Observation")
    item = Mock(held_ms=0, description=Mock(assigned=sources.account()))
    versions = await later_writes._recorded_versions(session, sources.database, item)
    async with without(sources, pulse_ids):
        with pytest.raises(Refused, match=REPAIRING):
            await later_writes._require_no_repetition(session, versions, item, [observation("again", 60)])
    with patch.object(catching_up, "has_recent_block", AsyncMock(return_value=False)):
        assert (
            await later_writes._recorded_versions(session, sources.database, item) == versions
        )  # An outage.
        with (
            patch.object(type(session), "states", AsyncMock(return_value=[None])),
            pytest.raises(Refused, match=r"rpc\.behind"),
        ):
            await later_writes._recorded_versions(session, sources.database, item)
