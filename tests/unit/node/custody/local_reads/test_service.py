"""A practitioner reads what the institution recorded: logged first, and only what stands."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock, patch

import msgspec
import pytest

from consilium.client.crypto import boxes
from consilium.client.crypto.envelope import Context
from consilium.client.crypto.records import open_with_key
from consilium.client.operations.charts import erasure, own_records
from consilium.client.operations.charts.scope import scope_of
from consilium.client.operations.consent import consent
from consilium.client.operations.identity import identity, managed
from consilium.client.operations.records import records as recording
from consilium.client.rpc.local_access_log import look_digest
from consilium.client.wallet import Wallet
from consilium.client.wallet.managed import ManagedWallet
from consilium.client.wallet.online_keys import HeldKey
from consilium.contracts.access import readings
from consilium.contracts.access.consent import Provision
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import inclusion_proof, merkle_root
from consilium.node.custody.local_reads import service as desks
from consilium.node.custody.local_reads.log import OwnReadingLog
from consilium.node.custody.local_reads.service import CLOCK_MS_MAX
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import empty_network, note
from tests.unit.node.custody.local_reads.clinic_fixtures import Clinic


@pytest.fixture
async def clinic() -> AsyncIterator[Clinic]:
    async with empty_network() as care:
        await care.admit_petra()
        await recording.enrol(care.north, "practitioner", wallet_of("lee"))
        imported = await care.import_notes(2)
        yield Clinic(care, imported.records[0])


async def test_a_local_read_returns_the_record_and_logs_the_reader_and_purpose(clinic: Clinic) -> None:
    sealed = clinic.desk.open(clinic.asked())
    (key,) = codec.decode(boxes.open_sealed(clinic.ephemeral, sealed), list[codec.Bytes32], 4_096)
    record = await clinic.care.north.state(records.RECORDS, clinic.record)
    assert record is not None
    context = Context(
        clinic.care.harness.chain_id, clinic.record, record.compartment, record.epoch, record.author
    )
    envelope = await clinic.care.service.get_envelope(record.envelope)
    assert open_with_key(envelope, context, key).payload == note("note", 0)
    entry = clinic.desk.log.line(1).entry
    assert (entry.reader, entry.purpose, entry.records) == (clinic.lee.identity, "TREAT", [clinic.record])


@pytest.mark.parametrize("method", ["open", "page"])
async def test_a_crash_between_logging_and_decryption_keeps_the_log_entry(
    clinic: Clinic, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    def crash(*_: object) -> bytes:
        assert clinic.store.get(b"L" + (1).to_bytes(8, "big")) is not None
        raise SystemExit

    monkeypatch.setattr(desks, "unwrap_with_key_pairs", crash)
    with pytest.raises(SystemExit):
        getattr(clinic.desk, method)(clinic.asked())
    clinic.store = clinic.store.crash()
    clinic.start()
    assert (clinic.desk.log.count, clinic.desk.log.damage) == (1, "")


async def test_non_employees_and_invalid_requests_are_refused(clinic: Clinic) -> None:
    care = clinic.care
    stranger = wallet_of("stranger")
    await recording.enrol(care.south, "practitioner", stranger)
    await care.tick()
    assert clinic.refused(clinic.asked(stranger)) == "readings.not_employed"
    assert clinic.refused(clinic.asked(care.petra)) == "readings.not_employed"
    assert clinic.refused(clinic.asked(wallet_of("nobody"))) == "identity.unknown"
    assert clinic.refused(replace(clinic.asked(), purpose="HRESCH")) == "readings.bad_signature"
    assert clinic.refused(clinic.asked(purpose="CURIOSITY")) == "consent.unknown_purpose"
    late = care.node.clock.now_ms() - CLOCK_MS_MAX - 1
    assert clinic.refused(clinic.asked(read_ms=late)) == "readings.bad_times"
    assert clinic.refused(clinic.asked(records=(bytes(16),))) == "readings.not_recorded_here"
    assert clinic.refused(clinic.asked(patient=care.north.identity)) == "readings.not_recorded_here"


async def test_the_institution_reads_only_with_the_nodes_key_and_for_treatment(clinic: Clinic) -> None:
    node_wallet, billing_wallet = clinic.desk.wallet, wallet_of("billing")
    await identity.add_key(clinic.care.north, billing_wallet)
    await clinic.care.tick()
    billing_request = clinic.asked(billing_wallet, reader=node_wallet.identity)
    assert clinic.refused(billing_request) == "readings.not_employed"
    assert clinic.refused(clinic.asked(node_wallet, purpose="HRESCH")) == "readings.not_employed"
    clinic.desk.open(clinic.asked(node_wallet))
    assert clinic.desk.log.line(1).entry.reader == node_wallet.identity


async def test_a_gateway_still_reads_with_the_previous_key_in_the_nodes_wallet(clinic: Clinic) -> None:
    previous_wallet = clinic.desk.wallet
    previous_key = HeldKey(
        previous_wallet.signing_seed, previous_wallet.signing.public, ("recording",), 1, True
    )
    newer_key = msgspec.structs.replace(HeldKey.generate(["recording"], 2), is_active=True)
    clinic.desk.wallet = previous_wallet.with_online_keys([newer_key])
    assert clinic.refused(clinic.asked(previous_wallet)) == "readings.not_employed"
    clinic.desk.wallet = previous_wallet.with_online_keys([previous_key, newer_key])
    assert clinic.desk.wallet.signing.public == newer_key.public
    clinic.desk.open(clinic.asked(previous_wallet))
    assert clinic.desk.log.line(1).entry.reader_key == previous_key.public


async def test_an_erased_record_cannot_be_read(clinic: Clinic) -> None:
    await erasure.request(clinic.care.patient, "objected", record_ids=[clinic.record])
    assert clinic.refused(clinic.asked()) == "erasure.erased"


async def test_the_proofs_of_one_answer_read_their_commitment_once(clinic: Clinic) -> None:
    care, desk = clinic.care, clinic.desk
    for purpose in ("TREAT", "HOPERAT"):
        desk.open(clinic.asked(purpose=purpose))
    hashes = [desk.log.line(sequence).entry.hash for sequence in (1, 2)]
    await care.north.act(
        "readings.commit", readings.CommitReadings(readings.FIRST, hashes[-1], 2, merkle_root(hashes))
    )
    patient, now_ms = care.petra, care.node.clock.now_ms()
    digest = look_digest(
        chain_id=care.harness.chain_id,
        institution=desk.institution,
        patient=patient.identity,
        asked_ms=now_ms,
    )
    with patch.object(
        OwnReadingLog, "committed_hashes", autospec=True, side_effect=OwnReadingLog.committed_hashes
    ) as read:
        lines = desk.lines(patient.identity, patient.signing.public, now_ms, patient.signing.sign(digest), 0)
    assert [line.proof for line in lines] == [inclusion_proof(hashes, index) for index in (0, 1)]
    assert read.call_count == 1


async def test_only_the_patient_sees_the_log_entries(clinic: Clinic) -> None:
    clinic.desk.open(clinic.asked())
    petra, now_ms = clinic.care.petra, clinic.care.node.clock.now_ms()

    def look(who: Wallet) -> list[Any]:
        digest = look_digest(
            chain_id=clinic.care.harness.chain_id,
            institution=clinic.desk.institution,
            patient=petra.identity,
            asked_ms=now_ms,
        )
        signature = who.signing.sign(digest)
        return clinic.desk.lines(petra.identity, who.signing.public, now_ms, signature, 0)

    (line,) = look(petra)
    assert line.logged.entry.reader == clinic.lee.identity
    assert (line.batch, line.proof) == (None, None)
    with pytest.raises(Refused, match=r"identity\.key_not_authorised"):
        look(clinic.lee)


async def test_a_patients_denial_of_the_reader_is_enforced_at_the_authors_node(clinic: Clinic) -> None:
    care, colleague = clinic.care, wallet_of("colleague")
    await recording.enrol(care.north, "practitioner", colleague)
    until_ms = care.node.clock.now_ms() + 3_600_000
    denial = Provision(0, "deny", [clinic.lee.identity], None, None, 0, until_ms, False)
    await consent.grant_provisions(care.patient, [denial])
    await care.tick()
    for purpose in ("TREAT", "BTG"):
        assert clinic.refused(clinic.asked(purpose=purpose)) == "readings.denied"
    assert clinic.desk.open(clinic.asked(colleague))


async def test_a_blocked_institution_and_its_staff_still_read_its_own_records(clinic: Clinic) -> None:
    care = clinic.care
    until_ms = care.node.clock.now_ms() + 3_600_000
    denial = Provision(0, "deny", [care.north.identity], None, None, 0, until_ms, False)
    await consent.grant_provisions(care.patient, [denial])
    await care.tick()
    assert clinic.desk.open(clinic.asked(clinic.desk.wallet))
    assert clinic.desk.open(clinic.asked())


async def test_a_page_needs_one_request_and_equals_the_result_of_an_earlier_node(
    clinic: Clinic, monkeypatch: pytest.MonkeyPatch
) -> None:
    care, patient = clinic.care, clinic.care.petra.identity
    record_ids = list((await care.import_notes(5, "paged")).records)
    monkeypatch.setattr(own_records, "RECORDS_MAX", 3)
    monkeypatch.setattr(
        desks, "SHARED_RECORDS_MIN", 3
    )  # Two threads unwrap the first page, and one the second.

    paged = await own_records.read_own(
        clinic.serve(monkeypatch, "readings.page"), "TREAT", patient, record_ids
    )
    assert care.rpc.calls == ["state", "readings.page", "readings.page"]
    assert [record.payload for record in paged] == [note("paged", index) for index in range(5)]
    assert all(record.written is not None for record in paged)

    session = clinic.serve(monkeypatch, "readings.open")
    assert await own_records.read_own(session, "TREAT", patient, record_ids) == paged
    assert (care.rpc.calls.count("readings.page"), care.rpc.calls.count("readings.open")) == (1, 2)
    assert clinic.logged_records() == [record_ids[:3], record_ids[3:]] * 2


@pytest.mark.parametrize("method", ["readings.page", "readings.open"])
async def test_an_erased_record_neither_blocks_its_page_nor_enters_the_log(
    clinic: Clinic, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    first_id, erased_id, last_id = record_ids = (await clinic.care.import_notes(3, "paged")).records
    await erasure.request(clinic.care.patient, "objected", record_ids=[erased_id])
    result = await own_records.read_own(
        clinic.serve(monkeypatch, method), "TREAT", clinic.care.petra.identity, record_ids, partial=True
    )
    assert [record.record for record in result] == [first_id, last_id]
    assert [(record.record, record.refusal.code) for record in result.withheld] == [
        (erased_id, "erasure.erased")
    ]
    assert [record_id for entry in clinic.logged_records() for record_id in entry] == [first_id, last_id]


async def test_envelopes_beyond_the_size_of_a_page_are_fetched_separately(
    clinic: Clinic, monkeypatch: pytest.MonkeyPatch
) -> None:
    care = clinic.care
    record_ids = (await care.import_notes(3, "paged")).records
    entry = await care.north.state(records.RECORDS, record_ids[0])
    monkeypatch.setattr(desks, "PAGE_BYTES_MAX", len(await care.service.get_envelope(entry.envelope)))
    result = await own_records.read_own(
        clinic.serve(monkeypatch, "readings.page"), "TREAT", care.petra.identity, record_ids
    )
    assert [record.payload for record in result] == [note("paged", index) for index in range(3)]
    assert care.rpc.calls == ["state", "readings.page", "get_envelope", "get_envelope"]


async def test_a_readers_scope_needs_no_block_and_few_requests(clinic: Clinic) -> None:
    care = clinic.care
    care.rpc.calls.clear()
    scope = await scope_of(care.session(clinic.lee), "TREAT", care.petra.identity)
    assert scope.general
    assert "block" not in care.rpc.calls
    assert care.rpc.calls.count("state") + care.rpc.calls.count("states") <= 5


async def test_a_protected_account_gets_its_log_only_with_the_institutions_key(
    clinic: Clinic, monkeypatch: pytest.MonkeyPatch
) -> None:
    care = clinic.care
    clinic.desk.open(clinic.asked())
    await managed.opt_in(care.north)
    await managed.protect(care.north, care.petra)

    async def lines_about(node: object, *request: Any) -> tuple[bytes, list[Any]]:
        return clinic.desk.institution, clinic.desk.lines(*request)

    monkeypatch.setattr(own_records.rpc, "lines_about", lines_about)
    monkeypatch.setattr(own_records, "_institution", AsyncMock(return_value=clinic.desk.institution))
    assert len(await own_records.readings_of(care.session(ManagedWallet(care.petra, care.north.wallet)))) == 1
    with pytest.raises(Refused, match=r"managed\.countersignature_needed"):
        await own_records.readings_of(care.patient)
