"""From the hospital's server over the real road to the ledger, and who opted out there."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.client.operations.consent import preferences
from consilium.client.operations.network.history import records_of
from consilium.client.wallet import load
from consilium.config.loader import load_config
from consilium.gateway.app import connector_process as command
from consilium.gateway.app.connector_process import OptOutCheck
from consilium.gateway.connector import submission
from consilium.gateway.connector.source import Source
from consilium.gateway.connector.status import statuses
from consilium.gateway.connector.sync_loop import SyncLoop
from consilium.gateway.connector.wiring import open_connector
from consilium.ingest.matching.journal import JOURNAL_FILE, IntakeJournal
from consilium.ingest.queue import pipeline, wiring as receiving
from consilium.ingest.queue.pipeline import background_recording
from consilium.ingest.queue.recorder import QueueRecorder
from consilium.ledger.errors import Refused
from consilium.runtime.locks import folder_lock
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.hospital_server import Hospital, running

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
async def following(folder: Path) -> AsyncIterator[tuple[MemoryNetwork, Hospital, SyncLoop]]:
    (folder / "consilium.toml").write_text("")
    config = load_config(folder / "consilium.toml", {})
    config.data_dir.mkdir(exist_ok=True)
    async with empty_network() as care, running(Hospital()) as hospital:
        opted_out = OptOutCheck(care.north, IntakeJournal(folder / JOURNAL_FILE), [])
        async with receiving.open_pipeline(config, care.north, ()) as inbox, background_recording(inbox):
            source = Source(url=hospital.base)
            async with open_connector(
                source, inbox, config.data_dir, bytes(32), opted_out, is_once=True
            ) as rounds:
                yield care, hospital, rounds


async def test_a_patient_comes_and_opts_out(tmp_path: Path) -> None:
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        hospital.put(ADA)
        hospital.put(pulse("one", 61))
        assert await rounds.once() == 2
        await rounds.settle()
        (path,) = (tmp_path / "patients").glob("*.wallet")
        ada = load(path, (tmp_path / "patients" / "passphrase").read_text().strip())
        assert len(await records_of(care.north.rpc, ada.identity)) == 2

        await preferences.set_preferences(care.session(ada), opt_out=True)
        await care.tick()
        hospital.put(pulse("two", 62))
        hospital.delete("Observation/one")
        assert await rounds.once() == 1  # what is gone goes all the same
        await rounds.settle()
        assert (
            len(await records_of(care.north.rpc, ada.identity)) == 3
        )  # with the last version of what is gone


async def test_two_patients_are_merged(tmp_path: Path) -> None:
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        hospital.put(ADA)
        old = {
            "resourceType": "Patient",
            "id": "2",
            "identifier": [{**ADA["identifier"][0], "value": "A-1002"}],
        }
        hospital.put(old)
        hospital.put(pulse("one", 61, "2"))
        await rounds.once()
        await rounds.settle()
        hospital.put(
            old | {"active": False, "link": [{"other": {"reference": "Patient/1"}, "type": "replaced-by"}]}
        )
        hospital.put(pulse("one", 61, "1"))
        assert await rounds.once() == 2
        await rounds.settle()
        await care.tick()
        charts = [one.name.partition("-")[0] for one in (tmp_path / "patients").glob("*.wallet")]
        lines = [await records_of(care.north.rpc, bytes.fromhex(one)) for one in charts]
        # The one has herself and the record; the other two versions of himself, the record, and that it never was his.
        assert sorted(map(len, lines)) == [2, 4]


async def test_what_belongs_to_records_comes_with_them(tmp_path: Path) -> None:
    async with asyncio.timeout(WITHIN_S), following(tmp_path) as (care, hospital, rounds):
        for one in TOLD:
            hospital.put(one)
        assert await rounds.once() == 4
        await rounds.settle()
        (path,) = (tmp_path / "patients").glob("*.wallet")
        lines = await records_of(care.north.rpc, bytes.fromhex(path.name.partition("-")[0]))
        assert len(lines) == len(TOLD)


async def test_what_is_put_off_again_and_again_is_named_and_not_lost(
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
            assert await rounds.once() == 2
            with pytest.raises(Refused, match=r"following\.undecided") as caught:
                await asyncio.wait_for(rounds.settle(), 10)
        assert "Observation 1, Patient 1" in caught.value.detail
        assert "vault.unavailable: silent" in caught.value.detail
        assert statuses(tmp_path / "data")[0]["trouble"]["detail"] == caught.value.detail

        assert await rounds.once() == 0
        await rounds.settle()
        (path,) = (tmp_path / "patients").glob("*.wallet")
        assert len(await records_of(care.north.rpc, bytes.fromhex(path.name.partition("-")[0]))) == 2
        assert statuses(tmp_path / "data")[0]["trouble"] is None


async def test_where_another_process_records_its_log_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(submission, "UNDECIDED_MAX_S", 0.1)
    lock = tmp_path / "data" / receiving.LOCK_FOLDER
    lock.mkdir(parents=True)
    with folder_lock(lock):
        async with asyncio.timeout(WITHIN_S), following(tmp_path) as (_, hospital, rounds):
            hospital.put(ADA)
            await rounds.once()
            with pytest.raises(Refused) as caught:
                await asyncio.wait_for(rounds.settle(), 10)
    assert "another process" in caught.value.detail


@pytest.mark.parametrize("sent", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_ends_following_in_order_and_a_single_round_as_interrupted(
    sent: signal.Signals, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def signalled(*_: object, **__: object) -> None:
        signal.raise_signal(sent)
        await asyncio.sleep(WITHIN_S)

    monkeypatch.setattr(command, "_follow", signalled)
    for of_the_process in ("configure_logging", "log_uncaught", "share_interpreter", "Deadline"):
        monkeypatch.setattr(command, of_the_process, Mock())
    assert command.follow(Mock(), Mock(), tls=None, is_once=False, is_confirmed=False) == 0
    with pytest.raises(KeyboardInterrupt):
        command.follow(Mock(), Mock(), tls=None, is_once=True, is_confirmed=False)


@pytest.mark.parametrize(
    "said", [{}, {"identifier": "A-1001"}, {"identifier": [None]}, {"identifier": [{"value": 7}]}]
)
async def test_what_is_no_patient_did_not_opt_out(tmp_path: Path, said: dict[str, object]) -> None:
    async with empty_network() as care:
        assert not await OptOutCheck(care.north, IntakeJournal(tmp_path / JOURNAL_FILE), [])(said)
