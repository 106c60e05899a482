"""From the hospital's server over the real road to the ledger, and who opted out there."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.client.operations.consent import preferences
from consilium.client.operations.network.history import records_of
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets
from consilium.database.registry import built_in_schemas
from consilium.gateway.app import connector_process as command
from consilium.gateway.app.connector_process import OptOutCheck
from consilium.gateway.protocols.connector import submission
from consilium.gateway.protocols.connector.source import Source
from consilium.gateway.protocols.connector.status import statuses
from consilium.gateway.protocols.connector.sync_loop import SyncLoop
from consilium.gateway.protocols.connector.tables import RESOURCES
from consilium.gateway.protocols.connector.wiring import open_connector
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.reconciliation import read_own_record
from consilium.ingest.queue import pipeline, wiring as receiving
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.queue.recorder import QueueRecorder
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.support.databases import institution_config
from tests.support.servers.hospital_server import Hospital, running
from tests.unit.ingest.journals import journal_at

pytestmark = pytest.mark.integration

WITHIN_S = 60.0
PULSE = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
MRN = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]}


def pulse(name: str, beats: int, who: str = "1") -> dict[str, object]:
    said = {
        "resourceType": "Observation",
        "id": name,
        "status": "final",
        "code": PULSE,
        "valueInteger": beats,
    }
    return {**said, "subject": {"reference": f"Patient/{who}"}}


ADA = {
    "resourceType": "Patient",
    "id": "1",
    "identifier": [{"system": "urn:mrn", "value": "A-1001", "type": MRN}],
}
TOLD = (
    ADA,
    pulse("one", 61) | {"performer": [{"reference": "Practitioner/lee"}]},
    {"resourceType": "Practitioner", "id": "lee", "name": [{"family": "Lee"}]},
    {
        "resourceType": "DocumentReference",
        "id": "letter",
        "status": "current",
        "subject": {"reference": "Patient/1"},
        "content": [{"attachment": {"contentType": "text/plain", "url": "Binary/text"}}],
    },
    {"resourceType": "Binary", "id": "text", "contentType": "text/plain", "data": "SGVsbG8="},
    {
        "resourceType": "Provenance",
        "id": "who",
        "target": [{"reference": "Observation/one"}],
        "recorded": "2026-01-02T03:04:05Z",
        "agent": [{"who": {"reference": "Practitioner/lee"}}],
    },
)


@asynccontextmanager
async def following(
    folder: Path, records: bool = True
) -> AsyncIterator[tuple[MemoryNetwork, Hospital, SyncLoop]]:
    config = institution_config(folder)
    async with empty_network() as care, running(Hospital()) as hospital, AsyncExitStack() as stack:
        database = stack.enter_context(open_database(config, care.north.wallet))
        opted_out = OptOutCheck(care.north, IntakeJournal(database), [])
        inbox = await receiving.open_pipeline(config, database, care.north, ())
        if records:
            await stack.enter_async_context(background_recording(inbox))
        source = Source(url=hospital.base)
        async with open_connector(source, inbox, database, bytes(32), opted_out, is_once=True) as rounds:
            yield care, hospital, rounds


def database_in(folder: Path, care: MemoryNetwork):
    return open_database(institution_config(folder), care.north.wallet)


def accounts_in(folder: Path, care: MemoryNetwork) -> list[bytes]:
    return list(ManagedWallets(database_in(folder, care)).accounts())


async def test_after_an_opt_out_only_deletions_are_imported(tmp_path: Path) -> None:
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        hospital.put(ADA)
        hospital.put(pulse("one", 61))
        assert await rounds.run_cycle() == 2
        await rounds.settle()
        (account,) = accounts_in(tmp_path, care)
        ada, _ = ManagedWallets(database_in(tmp_path, care)).of_account(account).open(str)
        assert len(await records_of(care.north.rpc, ada.identity)) == 2

        await preferences.set_preferences(care.session(ada), opt_out=True)
        await care.tick()
        hospital.put(pulse("two", 62))
        hospital.delete("Observation/one")
        assert await rounds.run_cycle() == 1  # what is gone goes all the same
        await rounds.settle()
        assert (
            len(await records_of(care.north.rpc, ada.identity)) == 3
        )  # with the last version of what is gone


async def test_a_server_merge_moves_the_record_and_opens_a_review_item(tmp_path: Path) -> None:
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        hospital.put(ADA)
        old = {
            "resourceType": "Patient",
            "id": "2",
            "identifier": [{**ADA["identifier"][0], "value": "A-1002"}],
        }
        hospital.put(old)
        hospital.put(pulse("one", 61, "2"))
        await rounds.run_cycle()
        await rounds.settle()
        hospital.put(
            old | {"active": False, "link": [{"other": {"reference": "Patient/1"}, "type": "replaced-by"}]}
        )
        hospital.put(pulse("one", 61, "1"))
        assert await rounds.run_cycle() == 2
        await rounds.settle()
        await care.tick()
        charts = accounts_in(tmp_path, care)
        lines = [await records_of(care.north.rpc, one) for one in charts]
        # The one has herself and the record; the other two versions of himself, the record, and that it never was his.
        assert sorted(map(len, lines)) == [2, 4]
        (item,) = ReviewQueue(database_in(tmp_path, care)).page()
        assert (item.kind, sorted(item.description.accounts)) == ("merge", sorted(charts))


async def test_a_move_from_a_chart_with_a_damaged_wallet_completes_after_the_repair(tmp_path: Path) -> None:
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        hospital.put(ADA)
        hospital.put(pulse("one", 61))
        await rounds.run_once()
        await care.tick()
        database, road = database_in(tmp_path, care), rounds._components.submitter._pipeline
        wallets = ManagedWallets(database)
        (intact,) = wallets.all()
        wallets.put(intact._replace(contents=intact.contents[:-5]))
        hospital.put(
            {
                "resourceType": "Patient",
                "id": "2",
                "identifier": [{**ADA["identifier"][0], "value": "A-1002"}],
            }
        )
        hospital.put(pulse("one", 61, "2"))
        await rounds.run_once()
        assert rounds.open_items() > 0
        assert statuses(database)[0]["taken_out"] == 0

        wallets.put(intact)
        await road.settle_held()
        await care.tick()
        (result,) = [one for one in await records_of(care.north.rpc, intact.identity) if one.later]
        assert (await read_own_record(care.north, result.later)).resource["status"] == "entered-in-error"


async def test_an_erasure_destroys_the_stored_ids_and_blocks_reimporting_the_patient(tmp_path: Path) -> None:
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        hospital.put(ADA)
        hospital.put(pulse("one", 61))
        hospital.put(pulse("invalid", 61) | {"status": 7})
        await rounds.run_once()
        database = database_in(tmp_path, care)
        (before,) = statuses(database)
        assert (list(before["left_out"]), before["review"]) == (["Observation/invalid"], 1)
        with database.read() as transaction:
            copies = [row.state for row in transaction.execute(RESOURCES.select())]

        database.erase(*accounts_in(tmp_path, care), built_in_schemas())

        for copy in copies:
            with database.read() as transaction, pytest.raises(Refused, match=r"database\.erased"):
                transaction.decrypt(copy)
        hospital.put(pulse("two", 62))
        assert await rounds.run_once() == 0
        hospital.asked.clear()
        await rounds._components.reconciler.compare("Observation")
        assert not [one for one in hospital.asked if "Observation/" in one]
        (after,) = statuses(database)
        assert (after["left_out"], after["review"], after["resources"]) == ({}, 0, {"erased": 4})


async def test_referenced_resources_are_imported_with_their_records(tmp_path: Path) -> None:
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        for one in TOLD:
            hospital.put(one)
        assert await rounds.run_cycle() == 4
        await rounds.settle()
        (account,) = accounts_in(tmp_path, care)
        lines = await records_of(care.north.rpc, account)
        assert len(lines) == len(TOLD)


async def test_repeatedly_postponed_records_are_reported_and_recorded_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pipeline, "TRY_AGAIN_MS", 20)
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        hospital.put(ADA)
        hospital.put(pulse("one", 61))
        with monkeypatch.context() as away:
            away.setattr(submission, "UNDECIDED_MAX_S", 1.0)
            away.setattr(
                QueueRecorder, "record", AsyncMock(side_effect=Refused("vault.unavailable", "silent"))
            )
            assert await rounds.run_cycle() == 2
            with pytest.raises(Refused, match=r"following\.undecided") as caught:
                await asyncio.wait_for(rounds.settle(), 10)
        assert "Observation 1, Patient 1" in caught.value.detail
        assert "vault.unavailable: silent" in caught.value.detail
        assert statuses(database_in(tmp_path, care))[0]["trouble"]["detail"] == caught.value.detail

        assert await rounds.run_cycle() == 0
        await rounds.settle()
        (account,) = accounts_in(tmp_path, care)
        assert len(await records_of(care.north.rpc, account)) == 2
        assert statuses(database_in(tmp_path, care))[0]["trouble"] is None


async def test_the_error_for_an_unexplained_stall_suggests_another_process_as_the_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(submission, "UNDECIDED_MAX_S", 0.1)
    async with asyncio.timeout(WITHIN_S), following(tmp_path, records=False) as (_, hospital, rounds):
        hospital.put(ADA)
        await rounds.run_cycle()
        with pytest.raises(Refused) as caught:
            await asyncio.wait_for(rounds.settle(), 10)
    assert "another process" in caught.value.detail


@pytest.mark.parametrize("sent", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_stops_the_connector_cleanly_but_interrupts_a_single_run(
    sent: signal.Signals, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def signalled(*_: object, **__: object) -> None:
        signal.raise_signal(sent)
        await asyncio.sleep(WITHIN_S)

    monkeypatch.setattr(command, "_follow", signalled)
    for of_the_process in ("configure_logging", "log_uncaught", "share_interpreter", "Deadline"):
        monkeypatch.setattr(command, of_the_process, Mock())
    monkeypatch.setattr(command, "require_safe_gateway", Mock())  # The configuration here is only a mock.
    assert command.follow(Mock(), Mock(), tls=None, is_once=False, is_confirmed=False) == 0
    with pytest.raises(KeyboardInterrupt):
        command.follow(Mock(), Mock(), tls=None, is_once=True, is_confirmed=False)


@pytest.mark.parametrize(
    "said", [{}, {"identifier": "A-1001"}, {"identifier": [None]}, {"identifier": [{"value": 7}]}]
)
async def test_a_malformed_patient_does_not_count_as_opted_out(
    tmp_path: Path, said: dict[str, object]
) -> None:
    async with empty_network() as care:
        assert not await OptOutCheck(care.north, journal_at(tmp_path / "journal"), [])(said)
