"""Finding a patient, with three institutions of which two make a tag; one may be dead, and one may lie."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest

from consilium.client.crypto import group
from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Match, Member
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet, cards
from consilium.formats.national_identifiers import official_number
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, network, staff
from tests.unit.client.rpc.failover_fixtures import silent
from tests.unit.node.services.patient_index.founders import QUESTIONS_PER_DAY, Founders, founders

pytestmark = [pytest.mark.integration, pytest.mark.extended]

NUMBER = official_number("gb-nhs", "943 476 5919")
OTHER = official_number("us-ssn", "536-22-8143")
NORTH, SOUTH, WEST = range(3)


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[Founders]:
    async with network() as ward, founders(ward, tmp_path) as found:
        await found.found_key()
        yield found


async def registered(three: Founders) -> bytes:
    patient = three.ward.petra.identity
    await patients.register(three.sessions[NORTH], patient, NUMBER, three.members)
    return patient


async def test_a_registered_patient_is_found_by_national_identifier(three: Founders) -> None:
    patient = await registered(three)
    written = official_number("gb-nhs", "943-476-5919")
    found = await patients.find(three.sessions[SOUTH], written, three.members)
    assert found.matches == (Match(patient, (three.members[NORTH].institution,)),)
    assert found.faults == ()
    nobody = await patients.find(three.sessions[SOUTH], OTHER, three.members)
    assert (nobody.matches, nobody.faults) == ((), ())


async def test_discovery_tolerates_one_unreachable_member_but_not_two(three: Founders) -> None:
    patient = await registered(three)
    async with RpcClient("http://127.0.0.1:1", timeout_s=0.2) as dead:
        members = [*three.members]
        members[WEST] = Member(members[WEST].institution, dead)
        # whatever the order, two answer
        found = await patients.find(three.sessions[SOUTH], NUMBER, members[::-1], partial=True)
        assert [one.patient for one in found.matches] == [patient]
        assert [one.institution for one in found.faults] == [members[WEST].institution]
        members[SOUTH] = Member(members[SOUTH].institution, dead)
        with pytest.raises(Refused, match="1 of 2") as refused:
            await patients.find(three.sessions[SOUTH], NUMBER, members)
    assert refused.value.code == "patients.too_few_parts"


async def test_an_institution_with_two_nodes_contributes_one_partial_evaluation(three: Founders) -> None:
    patient = await registered(three)
    north, south, _ = three.members
    assert [
        one.patient
        for one in (await patients.find(three.sessions[SOUTH], NUMBER, [north, north, south])).matches
    ]
    async with RpcClient("http://127.0.0.1:1", timeout_s=0.2) as dead:
        members = [Member(north.institution, dead), south, north]
        found = await patients.find(three.sessions[SOUTH], NUMBER, members)
    assert [one.patient for one in found.matches] == [patient]
    assert await code_of(patients.find(three.sessions[SOUTH], NUMBER, [north, north])) == (
        "patients.too_few_parts"
    )


async def test_discovery_tolerates_one_unresponsive_member(
    three: Founders, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patients, "SILENCE_S", 0.05)
    monkeypatch.setattr(patients, "LATE_S", 0.5)
    patient = await registered(three)
    async with silent() as (url, _), RpcClient(url) as frozen, asyncio.timeout(10):
        members = [*three.members]
        members[WEST] = Member(members[WEST].institution, frozen)
        for order in (members, members[::-1]):
            found = await patients.find(three.sessions[SOUTH], NUMBER, order, partial=True)
            assert [one.patient for one in found.matches] == [patient]
            assert [(one.institution, one.refusal.code) for one in found.faults] == [
                (members[WEST].institution, "rpc.timeout")
            ]


async def test_discovery_tolerates_and_reports_a_member_that_responds_incorrectly(
    three: Founders, monkeypatch: pytest.MonkeyPatch
) -> None:
    patient = await registered(three)
    honest = three.desks[NORTH].part

    async def lie(*question: object) -> object:
        part = await honest(*question)  # type: ignore[arg-type]
        return msgspec.structs.replace(part, point=group.multiply_base(group.random_scalar()))

    monkeypatch.setattr(three.desks[NORTH], "part", lie)
    found = await patients.find(three.sessions[SOUTH], NUMBER, three.members)
    assert [one.patient for one in found.matches] == [patient]
    assert [(one.institution, one.refusal.code) for one in found.faults] == [
        (three.members[NORTH].institution, "patients.bad_part")
    ]


async def test_a_directory_cannot_forge_a_match(three: Founders, monkeypatch: pytest.MonkeyPatch) -> None:
    async def lie(*_: object) -> bytes:
        return bytes(56)

    monkeypatch.setattr(three.desks[WEST], "look", lie)
    # Nobody was found, and one did not say whom it knows: that is not nobody.
    assert await code_of(patients.find(three.sessions[SOUTH], NUMBER, three.members)) == "sealing.damaged"
    found = await patients.find(three.sessions[SOUTH], NUMBER, three.members, partial=True)
    assert found.matches == ()
    assert [one.refusal.code for one in found.faults] == ["sealing.damaged"]


async def test_a_national_identifier_has_a_different_tag_for_each_use(three: Founders) -> None:
    south = three.sessions[SOUTH]
    one, _ = await patients.tag(south, NUMBER, three.members, "patients")
    again, _ = await patients.tag(three.sessions[WEST], NUMBER, three.members[::-1], "patients")
    trial, _ = await patients.tag(south, NUMBER, three.members, "trial")
    assert one == again != trial


async def test_patients_are_still_found_after_the_oprf_key_is_reshared_among_other_institutions(
    three: Founders,
) -> None:
    patient = await registered(three)
    staying = [three.members[index].institution for index in (SOUTH, WEST)]
    deals = [await patients.deal(three.sessions[index], staying, 2) for index in (NORTH, SOUTH)]
    for session in three.sessions[1:]:
        await patients.install(session, deals)
    # north has not heard of it: it is asked under the new key, and is no member
    found = await patients.find(three.sessions[SOUTH], NUMBER, three.members)
    assert [one.patient for one in found.matches] == [patient]
    assert await code_of(patients.find(three.sessions[NORTH], NUMBER, three.members)) == (
        "patients.too_few_parts"
    )


async def test_an_oprf_key_with_another_secret_is_installed_only_with_replace(three: Founders) -> None:
    await registered(three)
    names = [one.institution for one in three.members]
    deals = [await patients.deal(session, names, 2, fresh=True) for session in three.sessions]
    assert await code_of(patients.install(three.sessions[NORTH], deals)) == "patients.other_key"
    for session in three.sessions:
        await patients.install(session, deals, replace=True)
    assert (await patients.find(three.sessions[SOUTH], NUMBER, three.members)).matches == ()
    await registered(three)
    assert len((await patients.find(three.sessions[SOUTH], NUMBER, three.members)).matches) == 1


async def test_discovery_is_refused_without_an_oprf_key(tmp_path: Path) -> None:
    async with network() as ward, founders(ward, tmp_path) as three:
        assert await code_of(patients.find(three.sessions[SOUTH], NUMBER, three.members)) == "patients.no_key"


async def test_the_daily_rate_limit_applies_to_the_whole_institution(three: Founders) -> None:
    await registered(three)
    clerk = three.by(await staff(three.sessions[SOUTH], "clerk"), SOUTH)
    for index in range(QUESTIONS_PER_DAY):
        await patients.tag(
            three.sessions[SOUTH] if index % 2 else clerk, OTHER, three.members[:2], "patients"
        )
    assert (
        await code_of(patients.tag(clerk, OTHER, three.members[:2], "patients")) == "patients.too_few_parts"
    )
    # others may go on, and so may this one the next day
    await patients.tag(three.sessions[WEST], OTHER, three.members[:2], "patients")
    await three.ward.pass_time(86_400_000)
    await patients.tag(clerk, OTHER, three.members[:2], "patients")


async def test_the_patient_sees_who_searched_and_can_withdraw(three: Founders) -> None:
    await registered(three)
    clerk = await staff(three.sessions[SOUTH], "clerk")
    await patients.find(three.by(clerk, SOUTH), NUMBER, three.members)
    petra = three.by(three.ward.petra)
    seen = await patients.seen(petra, three.members[NORTH])
    assert seen.numbers == 1
    assert [(bytes(one.institution), bytes(one.asker)) for one in seen.lines] == [
        (three.members[SOUTH].institution, clerk.identity)
    ]
    assert await patients.withdraw(petra, three.members[NORTH]) == 1
    assert (await patients.find(three.sessions[SOUTH], NUMBER, three.members)).matches == ()
    assert len((await patients.seen(petra, three.members[NORTH])).lines) == 1


async def test_an_institution_can_remove_a_patient_from_its_directory(three: Founders) -> None:
    patient = await registered(three)
    assert await patients.forget(three.sessions[NORTH], patient) == 1
    assert await patients.forget(three.sessions[NORTH], patient) == 0


# --- cards ----------------------------------------------------------------------------------------------------------


async def test_a_card_proves_that_the_patient_is_present(three: Founders) -> None:
    petra, south = three.by(three.ward.petra), three.sessions[SOUTH]
    card = patients.card(petra)
    shown = await patients.read_card(south, f" {card[:70].lower()}\n{card[70:]}")
    assert (shown.patient, shown.verified) == (petra.identity, True)
    mine = patients.card(petra, reader=south.identity)
    clerk = three.by(await staff(south, "clerk"), SOUTH)
    assert (await patients.read_card(clerk, mine)).verified
    assert not (await patients.read_card(three.sessions[WEST], mine)).verified


async def test_an_expired_or_forged_card_is_not_verified(three: Founders) -> None:
    petra, south = three.by(three.ward.petra), three.sessions[SOUTH]
    card = patients.card(petra, ttl_ms=60_000)
    thief = cards.make_card(Wallet.create("thief"), petra.identity, south.chain_id, south.clock_ms + 60_000)
    long = cards.make_card(three.ward.petra, petra.identity, south.chain_id, south.clock_ms + 86_400_000)
    for text, why in ((thief, "no key"), (long, "longer")):
        shown = await patients.read_card(south, text)
        assert (shown.patient, shown.verified) == (petra.identity, False)
        assert why in shown.why
    await three.ward.pass_time(180_000)
    shown = await patients.read_card(south, card)
    assert not shown.verified
    assert "expired 2 minutes ago" in shown.why
    elsewhere = cards.make_card(three.ward.petra, petra.identity, bytes(32), south.clock_ms)
    assert await code_of(patients.read_card(south, elsewhere)) == "genesis.wrong_network"
    with pytest.raises(Refused):
        patients.card(petra, ttl_ms=cards.CARD_TTL_MS + 1)


async def test_a_one_time_key_works_only_once(three: Founders) -> None:
    petra, south = three.by(three.ward.petra), three.sessions[SOUTH]
    key = await patients.leave_card(petra, patients.card(petra))
    shown = await patients.take_card(south, key.lower().replace("-", " "), three.members)
    assert (shown.patient, shown.verified) == (petra.identity, True)
    three.ward.node.clock.wall_ms += 1
    assert await code_of(patients.take_card(south, key, three.members)) == "patients.unknown_card"


def test_an_invalid_card_is_refused() -> None:
    card = cards.make_card(Wallet.create("ada"), bytes(16), bytes(32), 5_000)
    assert len(card) == cards.CARD_CHARS
    swapped = card[:20] + card[21] + card[20] + card[22:]
    for text in ("", "A", "é" * 152, card[:-8], card + card, swapped if swapped != card else "B"):
        with pytest.raises(Refused) as refused:
            cards.read_card(text)
        assert refused.value.code == "patients.bad_card"
    key = cards.new_one_time_key()
    wrong = "B" if key[-1] != "B" else "C"
    for text in ("", key[:-1], f"U{key[1:]}", key[:-1] + wrong, "196408233234"):
        with pytest.raises(Refused):
            cards.one_time_key_hash(text)
    misread = key.translate(str.maketrans("10", "LO")).lower().replace("-", " ")
    assert cards.one_time_key_hash(key) == cards.one_time_key_hash(misread)
