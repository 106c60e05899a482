"""Ordering an erasure, holding, contesting; and the certificate that is made of it and proves it offline."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import msgspec
import pytest

from consilium.client.operations.charts import access, charts, erasure as erasing
from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import epochs, erasure_certificate as certificates, records
from consilium.client.operations.records.erasure_certificate import (
    MAGIC,
    Recipient,
    decode_certificate,
    encode_certificate,
    recipients_of,
    verify_certificate,
)
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.contracts.erasure.erasure_types import AttestErasure
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import ChainHarness
from consilium.testkit.memory.network import HEADER, MemoryNetwork, empty_network

DAY_MS = 24 * 60 * 60 * 1000


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        rpc: Any = made.rpc

        rpc.verdict_receipt = made.service.verdict_receipt
        yield made


async def attest(session: Session, erasure: bytes) -> None:
    await session.submit([operation("erasure.attest", AttestErasure(erasure))], certified=True)


async def permit(care: MemoryNetwork, who: Session) -> None:
    now_ms = care.node.clock.wall_ms
    await consent.grant(
        care.patient, who.identity, ["TREAT"], not_before_ms=now_ms - 1, not_after_ms=now_ms + DAY_MS
    )


async def erased_world(care: MemoryNetwork) -> tuple[bytes, bytes]:
    """An erased patient whom South had read, attested by North: the erasure, and its certificate."""
    imported = await care.import_notes(2)
    await permit(care, care.south)
    for _ in range(2):
        await access.request(care.south, "TREAT", record_ids=imported.records)
    verdict, _ = await erasing.request(care.patient, "consent-withdrawn")
    await attest(care.north, verdict.erasure)
    return verdict.erasure, await erasing.certificate(care.patient, verdict.erasure)


@pytest.mark.parametrize(
    "raw", [b"consilium erasure certificate 3\n?", b"consilium erasure certificate 1\n\x99\x03"]
)
def test_a_certificate_from_a_newer_release_is_reported_as_newer(raw: bytes) -> None:
    with pytest.raises(Refused, match=r"codec\.newer_version: the certificate has version 3"):
        decode_certificate(raw)


async def test_a_record_erasure_gives_a_verifiable_certificate(care: MemoryNetwork) -> None:
    imported = await care.import_notes(2)
    verdict, committed = await erasing.request(care.patient, "objected", record_ids=imported.records[:1])
    assert verdict.outcome == "carried-out"
    raw = await erasing.certificate(care.patient, verdict.erasure)
    proved = verify_certificate(raw, care.harness.genesis)
    assert (proved.erasure, proved.patient, proved.basis) == (
        verdict.erasure,
        care.petra.identity,
        "objected",
    )
    assert (proved.records, proved.compartment) == (tuple(imported.records[:1]), None)
    assert (proved.ordered_by, proved.ordered_ms > 0) == (care.petra.identity, True)
    assert (proved.holders, proved.missing, proved.complete) == (
        (care.north.identity,),
        (care.north.identity,),
        False,
    )
    assert proved.keys == ()
    # Her client has read the record to find its files.
    assert [recipient.reader for recipient in proved.recipients] == [care.petra.identity]
    await attest(care.north, verdict.erasure)
    later = verify_certificate(await erasing.certificate(care.patient, verdict.erasure), care.harness.genesis)
    assert (later.complete, list(later.attested)) == (True, [care.north.identity])
    assert committed.id != bytes(32)
    listed = await records_of(care.patient.rpc, care.petra.identity)
    assert [(line.erased, line.visible) for line in listed] == [(True, False), (False, True)]
    denied = await access.request(care.patient, "PATRQT", record_ids=imported.records)
    assert {one.basis for one in denied.decision.verdicts} == {"erased", "representative"}


async def test_a_patient_erasure_certificate_lists_keys_and_past_recipients(care: MemoryNetwork) -> None:
    erasure, raw = await erased_world(care)
    proved = verify_certificate(raw, care.harness.genesis)
    assert (proved.outcome, proved.records, proved.compartment) == ("carried-out", None, None)
    assert len(proved.keys) == 9
    general = next(key for key in proved.keys if len(key.custodians) == 1)
    assert (general.threshold, general.suffice, general.destroyed) == (1, 1, True)
    sensitive = next(key for key in proved.keys if len(key.custodians) > 1)
    assert sensitive.suffice == len(sensitive.custodians) - sensitive.threshold + 1
    assert sensitive.destroyed == (len(sensitive.attested) >= sensitive.suffice)
    (recipient,) = proved.recipients
    assert (recipient.reader, recipient.requests) == (care.south.identity, 2)
    (listed,) = await erasing.erasures_of(care.patient, care.petra.identity)
    assert (listed[0], listed[1].attested) == (erasure, [care.north.identity])


async def listed(care: MemoryNetwork, who: bytes) -> list[tuple[bool, bool]]:
    """Of each record of a patient, or of an author, whether it is erased, and whether it is visible."""
    await care.catch_up()
    return [(line.erased, line.visible) for line in await records_of(care.south.rpc, who)]


async def test_records_of_an_erased_patient_are_not_listed_as_visible(care: MemoryNetwork) -> None:
    await care.import_notes(2)
    assert await listed(care, care.petra.identity) == [(False, True)] * 2
    await erasing.request(care.patient, "consent-withdrawn")
    # Their author ordered nothing, and was told of nothing.
    for who in (care.petra.identity, care.north.identity):
        assert await listed(care, who) == [(True, False)] * 2
    (asked,) = [
        one
        async for one in charts.read_patient(care.patient, care.patient.rpc, "PATRQT", care.petra.identity)
    ]
    assert {one.basis for one in asked.asked.decision.verdicts} == {"erased"}
    with pytest.raises(Refused, match="erased"):
        await care.import_notes(1)


async def test_records_of_an_erased_compartment_are_not_listed_as_visible(care: MemoryNetwork) -> None:
    imported = await care.import_notes(2)
    await erasing.request(care.patient, "objected", record_ids=imported.records[:1])
    await erasing.request(care.patient, "objected", compartment=imported.compartment)
    care.petra, _ = await epochs.begin_epoch(
        care.patient,
        care.petra,
        imported.compartment,
        lambda kept: None,
        to={care.north.identity: care.rpc},  # type: ignore[dict-item]
    )
    await care.import_notes(1)
    for who in (care.petra.identity, care.north.identity):
        assert await listed(care, who) == [(True, False), (True, False), (False, True)]


async def test_records_under_a_legal_hold_are_listed_as_kept(care: MemoryNetwork) -> None:
    await care.import_notes(1)
    await records.import_records(care.south, care.petra.identity, [Payload(b"{}", HEADER)])
    ends_ms = care.node.clock.wall_ms + DAY_MS
    await erasing.hold(care.north, care.petra.identity, "legal-obligation", not_after_ms=ends_ms)
    verdict, _ = await erasing.request(care.patient, "consent-withdrawn")
    assert verdict.outcome == "partly"
    await care.catch_up()
    lines = await records_of(care.south.rpc, care.petra.identity)
    assert [(line.kept, line.erased, line.visible) for line in lines] == [
        (True, False, False),
        (False, True, False),
    ]
    # That it is kept opens it to nobody.
    asked = await access.request(care.patient, "PATRQT", record_ids=[lines[0].record])
    assert [one.basis for one in asked.decision.verdicts] == ["erased"]


async def test_a_compartment_is_erased_through_its_current_epoch(care: MemoryNetwork) -> None:
    imported = await care.import_notes(1)
    verdict, _ = await erasing.request(care.patient, "objected", compartment=imported.compartment)
    raw = await erasing.certificate(care.patient, verdict.erasure)
    proved = verify_certificate(raw, care.harness.genesis)
    assert (proved.compartment, proved.epoch) == (imported.compartment, 0)
    assert [key.compartment for key in proved.keys] == [imported.compartment]
    with pytest.raises(Refused) as refused:
        await erasing.request(care.patient, "objected", compartment=bytes(16))
    assert refused.value.code == "records.unknown_compartment"


async def test_the_certificate_lists_a_legal_hold_with_its_basis(care: MemoryNetwork) -> None:
    imported = await care.import_notes(1)
    ends_ms = care.node.clock.wall_ms + DAY_MS
    held, _ = await erasing.hold(care.north, care.petra.identity, "legal-obligation", not_after_ms=ends_ms)
    verdict, _ = await erasing.request(care.patient, "objected", record_ids=imported.records)
    assert verdict.outcome == "refused"
    raw = await erasing.certificate(care.patient, verdict.erasure)
    proved = verify_certificate(raw, care.harness.genesis)
    (kept,) = proved.kept
    assert (kept.hold, kept.basis, kept.not_after) == (held, "legal-obligation", ends_ms)
    assert not proved.complete
    await erasing.lift(care.north, held)
    again, _ = await erasing.request(care.patient, "objected", record_ids=imported.records)
    assert again.outcome == "carried-out"


async def test_the_patient_can_contest_an_authors_erasure_request(care: MemoryNetwork) -> None:
    imported = await care.import_notes(1)
    verdict, _ = await erasing.request(
        care.north, "recorded-in-error", patient=care.petra.identity, record_ids=imported.records
    )
    assert verdict.outcome == "pending"
    with pytest.raises(Refused) as refused:
        await erasing.carry_out(care.north, verdict.erasure)
    assert refused.value.code == "erasure.contestable"
    await erasing.contest(care.patient, verdict.erasure)
    await care.tick()
    assert (await erasing.status(care.patient, verdict.erasure)).outcome == "contested"
    proved = verify_certificate(
        await erasing.certificate(care.patient, verdict.erasure), care.harness.genesis
    )
    assert (proved.outcome, proved.complete) == ("pending", False)


async def test_an_unknown_erasure_has_no_status_or_certificate(care: MemoryNetwork) -> None:
    for call in (erasing.status(care.patient, bytes(16)), erasing.certificate(care.patient, bytes(16))):
        with pytest.raises(Refused) as refused:
            await call
        assert refused.value.code == "erasure.unknown"


async def test_any_changed_byte_invalidates_the_certificate(care: MemoryNetwork) -> None:
    """Every byte of the frame and the recipients, and every 11th of the receipts, whose own tests look at each."""
    _, raw = await erased_world(care)
    verify_certificate(raw, care.harness.genesis)
    places = [*range(120), *range(120, len(raw) - 150, 11), *range(len(raw) - 150, len(raw))]
    for place in places:
        changed = bytearray(raw)
        changed[place] ^= 1
        with pytest.raises(Refused):
            verify_certificate(bytes(changed), care.harness.genesis)
    for short in (raw[:-1], raw + b"\x00", raw[: len(MAGIC)], b"", raw[1:]):
        with pytest.raises(Refused):
            verify_certificate(short, care.harness.genesis)


async def test_a_certificate_with_mismatched_receipts_is_refused(care: MemoryNetwork) -> None:
    """Each with the checksum put right, as somebody would who lies."""
    erasure, raw = await erased_world(care)
    certificate = decode_certificate(raw)
    some_receipt = certificate.order
    lies = [
        msgspec.structs.replace(certificate, erasure=b"x" * 16),
        msgspec.structs.replace(certificate, order=certificate.attestations[0]),
        msgspec.structs.replace(certificate, order=certificate.epochs[0]),
        msgspec.structs.replace(certificate, carried_out=certificate.order),
        msgspec.structs.replace(certificate, attestations=certificate.attestations * 2),
        msgspec.structs.replace(certificate, attestations=[some_receipt]),
        msgspec.structs.replace(certificate, epochs=[some_receipt]),
    ]
    for number, lie in enumerate(lies):
        with pytest.raises(Refused) as refused:
            verify_certificate(encode_certificate(lie), care.harness.genesis)
        assert refused.value.code in ("erasure.bad_certificate", "receipt.invalid"), number
    other = ChainHarness(2).genesis
    with pytest.raises(Refused) as refused:
        verify_certificate(raw, other)
    assert refused.value.code == "receipt.wrong_chain"
    assert decode_certificate(raw).erasure == erasure


def test_recipients_are_merged_by_reader_and_limited_in_number(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = [Recipient(bytes([who]) * 16, None, 1, when, bytes(32)) for who, when in ((1, 5), (2, 6), (1, 7))]
    merged = recipients_of(lines)
    assert [(one.reader[0], one.requests, one.last_ms) for one in merged] == [(1, 2, 7), (2, 1, 6)]
    monkeypatch.setattr(certificates, "RECIPIENTS_MAX", 1)
    assert len(recipients_of(lines)) == 1
