"""Certificates by their functions, on a network in memory: who is shown one learns what it shows, and nothing else."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import date, timedelta
from typing import Any

import msgspec
import pytest

from consilium.applications.vaccination import client, contract
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate, entry, fields, verification
from consilium.applications.vaccination.tests.clinic import CALLED, DAY, ada, clinic
from consilium.client.certified_state import CertifiedState
from consilium.contracts.kernel.earning import about_key
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import verify_transaction
from consilium.testkit.memory.network import MemoryNetwork, code_of

MINUTE_MS = 60_000


async def earns(care: MemoryNetwork, key: bytes) -> bool:
    time_ms = await care.north.tip_ms()
    return await CertifiedState(care.rpc).judge(
        lambda state: contract.GIVEN.stands(state, time_ms, care.north.identity, about_key(key))
    )


async def test_disclosed_fields_verify_offline_and_reveal_no_other_field() -> None:
    async with clinic() as care:
        whole = (await client.certify(care.north, ada())).certificate
        genesis = care.north.genesis
    door = certificate.show(whole, fields.ENTRY_CHECK_FIELDS)
    raw = certificate.write(door)
    checked = verification.check(certificate.read(raw), genesis)
    assert checked.texts == {"name": "Ada Example", "complete": "COVID-19"}
    assert (checked.called, checked.institution) == (CALLED, care.north.identity)
    assert checked.certified_ms == checked.stood_ms > 0
    assert not any(one in raw for one in (b"FF8871", b"1985", b"Ward", whole.secret or b""))


async def test_no_byte_of_a_certificate_can_be_changed() -> None:
    async with clinic() as care:
        whole = (await client.certify(care.north, ada())).certificate
        genesis = care.north.genesis
    door = certificate.show(whole, fields.ENTRY_CHECK_FIELDS)
    for forged in (
        msgspec.structs.replace(
            door, shown=[msgspec.structs.replace(door.shown[0], text="Eve"), door.shown[1]]
        ),
        msgspec.structs.replace(door, shown=[msgspec.structs.replace(door.shown[0], place=4), door.shown[1]]),
        msgspec.structs.replace(door, shown=door.shown[::-1]),
        msgspec.structs.replace(door, shown=door.shown[:1]),
        msgspec.structs.replace(door, hidden=door.hidden[:-1]),
        msgspec.structs.replace(door, hidden=[*door.hidden, bytes(32)]),
        msgspec.structs.replace(door, secret=bytes(32)),
        msgspec.structs.replace(door, proof=door.proof[:-1]),
    ):
        with pytest.raises(Refused) as refused:
            verification.check(forged, genesis)
        assert refused.value.code == "vaccination.not_proved"
    body = certificate.write(door)
    step = 7
    for place in range(len(certificate.MAGIC), len(body), step):
        changed = body[:place] + bytes((body[place] ^ 1,)) + body[place + 1 :]
        with pytest.raises(Refused):
            verification.check(certificate.read(changed), genesis)


async def test_a_partial_certificate_can_disclose_fewer_fields_but_not_more() -> None:
    async with clinic() as care:
        whole = (await client.certify(care.north, ada())).certificate
        genesis = care.north.genesis
    paper = certificate.show(whole, fields.NAMES)
    assert paper.secret is None
    less = certificate.show(certificate.show(paper, ("name", "day", "lot")), ("day",))
    assert verification.check(less, genesis).texts == {"day": DAY.isoformat()}
    with pytest.raises(Refused, match="lot") as refused:
        certificate.show(less, ("lot",))
    assert refused.value.code == "vaccination.shown_only"


async def test_the_same_vaccination_is_certified_once_despite_different_spellings() -> None:
    async with clinic() as care:
        first = await client.certify(care.north, ada())
        again = await client.certify(care.north, ada())
        assert (first.done is not None, again.done) == (True, None)
        assert again.certificate == first.certificate
        for other in (ada(name="EXAMPLE, Ada"), ada(lot="another"), ada(dose=1)):
            assert await code_of(client.certify(care.north, other)) == "vaccination.certified_already"
        booster = await client.certify(care.north, ada(day=DAY + timedelta(days=1), dose=3, doses=3))
        assert booster.certificate.secret != first.certificate.secret


async def test_concurrent_certifications_return_the_same_certificate() -> None:
    async with clinic() as care:
        one, other = await asyncio.gather(*(client.certify(care.north, ada()) for _ in range(2)))
        assert one.certificate.secret == other.certificate.secret
        assert (
            verification.check(one.certificate, care.north.genesis).key
            == verification.check(other.certificate, care.north.genesis).key
        )


async def test_a_withdrawn_certificate_fails_refresh_but_still_verifies_offline() -> None:
    async with clinic() as care:
        whole = (await client.certify(care.north, ada())).certificate
        genesis = care.north.genesis
        await care.pass_time(MINUTE_MS)
        newer = await client.refresh(care.south, certificate.show(whole, fields.ENTRY_CHECK_FIELDS))
        checked = verification.check(newer, genesis)
        assert checked.stood_ms >= checked.certified_ms + MINUTE_MS // 2
        assert await earns(care, checked.key)
        await client.withdraw(care.north, checked.key)
        await care.catch_up()
        assert await code_of(client.refresh(care.south, newer)) == "vaccination.withdrawn"
        assert verification.check(newer, genesis) == checked
        assert not await earns(care, checked.key)
        assert (await client.certify(care.north, ada())).done is not None
        assert await earns(care, checked.key)


async def test_a_corrected_certificate_replaces_the_wrong_one() -> None:
    async with clinic() as care:
        wrong = (await client.certify(care.north, ada(name="Ada Exmaple"))).certificate
        key = certificate.signing_key(wrong).public
        right = await client.correct(care.north, key, ada())
        again = await client.correct(care.north, key, ada())
        assert (again.done, again.certificate) == (None, right.certificate)
        await care.catch_up()
        assert await code_of(client.refresh(care.south, wrong)) == "vaccination.corrected"
        new_key = verification.check(
            await client.refresh(care.south, right.certificate), care.north.genesis
        ).key
        assert [await earns(care, one) for one in (key, new_key)] == [False, True]
        lot = await client.correct(care.north, new_key, ada(lot="FF9999"))
        assert certificate.signing_key(lot.certificate).public == new_key
        await care.catch_up()
        assert await code_of(client.refresh(care.south, right.certificate)) == "vaccination.corrected"
        assert await earns(care, new_key)
        salts = {one.salt for one in right.certificate.shown} & {one.salt for one in lot.certificate.shown}
        assert not salts, "what was shown of the old one opens nothing of the new"


async def test_batch_certification_reports_each_outcome_and_is_idempotent() -> None:
    async with clinic() as care:
        several = [ada(name=f"Ada Example {letter}") for letter in "abcdefgh"]
        several += [several[0], ada(name="Ada Example a", lot="other"), ada(name="Eve", day=date(2030, 1, 1))]
        found = {one.place: one async for one in client.certify_all(care.north, several)}
        assert sorted(found) == list(range(len(several)))
        refused = {place: one.refusal.code for place, one in found.items() if one.refusal}
        assert refused == {9: "vaccination.certified_already", 10: "vaccination.bad_entry"}
        again = [one async for one in client.certify_all(care.north, several[:8])]
        assert all(one.issued is not None and one.issued.done is None for one in again)


async def test_the_chain_has_no_personal_data_and_does_not_link_certificates() -> None:
    """Each has a transaction of its own, in which nothing but the institution is in another one too."""
    async with clinic() as care:
        sent: list[bytes] = []
        submit = care.rpc.submit

        async def seen(transactions: Sequence[bytes]) -> Any:
            sent.extend(transactions)
            return await submit(transactions)

        care.rpc.submit = seen  # type: ignore[method-assign]
        several = [ada(name=f"Ada Example {letter}") for letter in "abc"]
        made = [one.issued async for one in client.certify_all(care.north, several)]
    assert len(made) == len(sent) == 3
    assert not any(word in raw for raw in sent for word in (b"Ada", b"Example", b"1985", b"208", b"FF8871"))
    bodies = [verify_transaction(raw, care.north.chain_id).value.operations for raw in sent]
    assert [len(one) for one in bodies] == [1, 1, 1]
    said = [codec.decode(one.body, contract.Certify, 1_024) for (one,) in bodies]
    assert len({part for one in said for part in (one.key, one.root)}) == 6
    assert {one.key for one in said} == {
        certificate.signing_key(one.certificate).public for one in made if one
    }


async def test_a_certificate_from_another_network_is_rejected() -> None:
    async with clinic() as care:
        whole = (await client.certify(care.north, ada())).certificate
        other = msgspec.structs.replace(care.north.genesis, network="another")
    with pytest.raises(Refused, match="another") as refused:
        verification.check(whole, other)
    assert refused.value.code == "vaccination.other_network"


async def test_qr_codes_are_read_in_any_order_and_a_missing_one_is_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(qr_codes, "PART_CHARS_MAX", 700)
    async with clinic() as care:
        whole = (await client.certify(care.north, ada())).certificate
        other = (await client.certify(care.north, ada(name="Eve"))).certificate
    door = certificate.show(whole, fields.ENTRY_CHECK_FIELDS)
    texts = qr_codes.write(door)
    assert len(texts) > 2
    assert qr_codes.read(["  ".join(texts[::-1]).lower(), texts[0]]) == door
    with pytest.raises(Refused, match=f"QR code 2 of {len(texts)} is missing"):
        qr_codes.read([texts[0], *texts[2:]])
    with pytest.raises(Refused, match=f"QR codes 1, 2 of {len(texts)} are missing"):
        qr_codes.read(texts[2:])
    with pytest.raises(Refused, match="belong to 2 certificates"):
        qr_codes.read([texts[0], *qr_codes.write(other)[1:]])
    with pytest.raises(Refused, match="scan the QR codes again"):
        qr_codes.read([*texts[:-1], texts[-1][:-9]])
    with pytest.raises(Refused, match="cut off"):
        qr_codes.read([texts[0][:28]])


async def test_the_entry_check_fields_fit_in_one_qr_code() -> None:
    async with clinic() as care:
        whole = (await client.certify(care.north, ada())).certificate
    assert len(qr_codes.write(certificate.show(whole, fields.ENTRY_CHECK_FIELDS))) == 1


@pytest.mark.parametrize(
    ("raw", "says"),
    [
        (b"", "it is empty"),
        (b"\x89PNG\r\n", "it is a picture: scan"),
        (b"Dear Ada", "it is text"),
        (b"\x93\xff\xfe\x80", "unknown format"),
        (certificate.MAGIC + b"\x96\x01\xc0", "a part of it is missing"),
    ],
)
def test_a_file_that_is_not_a_certificate_is_rejected_with_the_reason(raw: bytes, says: str) -> None:
    with pytest.raises(Refused, match=says) as refused:
        certificate.read(raw)
    assert refused.value.code == "vaccination.no_certificate"


def test_a_certificate_in_a_newer_format_raises_newer_version() -> None:
    with pytest.raises(Refused) as refused:
        certificate.read(certificate.MAGIC_WORDS + b"2\n\x96\x02")
    assert refused.value.code == "codec.newer_version"


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"day": DAY + timedelta(days=3)}, "is in the future"),
        ({"dose": 3}, "no dose 3 of 2: a booster is dose 3 of 3"),
        ({"dose": None}, "which of 2 doses"),
        ({"codes": ()}, "'Comirnaty' has no code: write one of CVX"),
        ({"born": DAY + timedelta(days=1)}, "after the vaccination on .*the dates may be swapped"),
        ({"born": date(1870, 1, 1)}, "older than 130"),
        ({"name": " "}, "the name is missing"),
        ({"place": "x" * 200}, "the place has more than"),
    ],
)
async def test_an_implausible_vaccination_is_rejected(changes: dict[str, object], says: str) -> None:
    with pytest.raises(Refused, match=says) as refused:
        entry.require_plausible(ada(**changes), DAY)
    assert refused.value.code == "vaccination.bad_entry"
