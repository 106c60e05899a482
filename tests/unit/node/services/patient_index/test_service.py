"""Who is answered by a node's desk, who is not, and what is written down first."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from consilium.client.operations.charts import guests
from consilium.client.operations.identity import patients
from consilium.client.rpc import RpcClient, patients as rpc
from consilium.client.rpc.patients import Asker
from consilium.client.wallet import Wallet, cards
from consilium.formats.national_identifiers import official_number
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index import service as desks
from consilium.node.services.patient_index.api import SignedLookup
from consilium.node.services.patient_index.requests import QUESTION_AGE_MS_MAX
from consilium.node.services.patient_index.service import PatientIndexService
from consilium.runtime.clock import NodeClock
from consilium.testkit.memory import network as acting
from consilium.testkit.memory.network import code_of, network, staff
from tests.unit.node.services.patient_index.founders import QUESTIONS_PER_DAY, Founders, founders

pytestmark = pytest.mark.integration

NUMBER = official_number("gb-nhs", "943 476 5919")
LOCATOR = bytes([7]) * 32
SEALED = bytes(56)
NORTH, SOUTH, WEST = range(3)


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[Founders]:
    async with network() as ward, founders(ward, tmp_path) as found:
        yield found


def question(
    three: Founders, who: Wallet, to: int = NORTH, *, method="patients.look", **changes
) -> SignedLookup:
    """What `who` signs for an institution, with changes that were not signed."""
    asker = Asker(three.ward.harness.chain_id, who.identity, who.signing)
    now_ms = changes.pop("now_ms", three.ward.node.clock.now_ms())
    said = asker.question(three.members[to].institution, method, changes.pop("payload", LOCATOR), now_ms)
    whole = SignedLookup(who.identity, who.signing.public, now_ms, bytes.fromhex(said["signature"]))
    return whole._replace(**changes)


async def test_only_recent_requests_signed_for_this_institution_are_answered(three: Founders) -> None:
    desk, south = three.desks[NORTH], three.ward.harness.wallets[SOUTH]
    now_ms = three.ward.node.clock.now_ms()
    assert await desk.look(question(three, south), LOCATOR) is None
    for asked, code in (
        (question(three, south, payload=bytes(32)), "patients.bad_signature"),
        (question(three, south, to=WEST), "patients.bad_signature"),
        (question(three, south, method="patients.part"), "patients.bad_signature"),
        (question(three, south, time_ms=now_ms + 1), "patients.bad_signature"),
        (question(three, south, now_ms=now_ms - QUESTION_AGE_MS_MAX - 1), "patients.stale_question"),
        (question(three, south, now_ms=now_ms + QUESTION_AGE_MS_MAX + 1), "patients.stale_question"),
        (question(three, south, key=three.ward.petra.signing.public), "identity.key_not_authorised"),
        (question(three, Wallet.create("stranger")), "identity.unknown"),
        (question(three, three.ward.petra), "patients.not_a_member"),
    ):
        assert await code_of(desk.look(asked, LOCATOR)) == code


async def test_a_patients_guest_cannot_look_up_patients(three: Founders) -> None:
    link = await guests.invite(three.ward.patient, "a stranger", not_after_ms=acting.later(three.ward))
    await three.ward.tick()
    opened = await guests.open_link(three.ward.south, link.token, link.passcode)
    asked = question(three, opened.wallet)
    assert await code_of(three.desks[NORTH].look(asked, LOCATOR)) == "patients.not_a_member"


async def test_a_repeated_request_counts_once(three: Founders) -> None:
    desk, south = three.desks[NORTH], three.ward.harness.wallets[SOUTH]
    asked = question(three, south)
    for _ in range(QUESTIONS_PER_DAY + 5):
        await desk.look(asked, LOCATOR)
    now_ms = three.ward.node.clock.now_ms()
    for later in range(1, QUESTIONS_PER_DAY):
        await desk.look(question(three, south, now_ms=now_ms + later), LOCATOR)
    one_more = question(three, south, now_ms=now_ms + QUESTIONS_PER_DAY)
    assert await code_of(desk.look(one_more, LOCATOR)) == "patients.too_often"
    assert await code_of(three.desk(NORTH).look(one_more, LOCATOR)) == "patients.too_often"


async def test_only_own_patients_are_registered_and_an_identifier_has_one_patient(three: Founders) -> None:
    north, south = three.desks[NORTH], three.desks[SOUTH]
    petra = three.ward.petra.identity
    paul = await staff(three.sessions[NORTH], "paul", "patient")
    clerk = await staff(three.sessions[NORTH], "clerk")
    await north.register(petra, LOCATOR, SEALED, "patient")
    await north.register(petra, LOCATOR, SEALED, "representative")
    for desk, who, code in (
        (south, petra, "patients.not_enrolled_here"),
        (north, clerk.identity, "patients.not_enrolled_here"),
        (north, bytes(16), "identity.unknown"),
        (north, paul.identity, "patients.number_taken"),
    ):
        assert await code_of(desk.register(who, LOCATOR, SEALED, "patient")) == code
    for number in range(100, 115):
        await north.register(petra, bytes([number]) * 32, SEALED, "patient")
    assert await code_of(north.register(petra, bytes([99]) * 32, SEALED, "patient")) == (
        "patients.too_many_numbers"
    )


async def test_an_erased_patient_is_no_longer_found(three: Founders, monkeypatch: pytest.MonkeyPatch) -> None:
    desk, petra = three.desks[NORTH], three.ward.petra
    south = three.ward.harness.wallets[SOUTH]
    await desk.register(petra.identity, LOCATOR, SEALED, "patient")
    assert await desk.look(question(three, south), LOCATOR) == SEALED
    desk.expire()
    monkeypatch.setattr(desks, "patient_erased", lambda state, patient: patient == petra.identity)
    three.ward.node.clock.wall_ms += 1
    assert await desk.look(question(three, south), LOCATOR) is None
    desk.erase(petra.identity)
    assert await desk.seen(question(three, petra, method="patients.seen", payload=b"")) == (0, [])
    assert await code_of(desk.register(petra.identity, LOCATOR, SEALED, "patient")) == "erasure.erased"


async def test_a_damaged_database_is_reported_without_its_path(three: Founders) -> None:
    file = three.folder / str(NORTH) / "database" / "institution.sqlite"
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(b"no database" * 100)
    with pytest.raises(Refused) as refused:
        await three.desk(NORTH).forget(bytes(16))
    assert (refused.value.code, refused.value.detail) == ("patients.directory_unusable", "database.damaged")


async def test_the_institutions_own_methods_need_its_token(three: Founders) -> None:
    url = three.members[NORTH].rpc.urls[0]
    async with RpcClient(url) as stranger:
        for call in (
            rpc.register(stranger, three.ward.petra.identity, LOCATOR, SEALED, "patient"),
            rpc.forget(stranger, three.ward.petra.identity),
            rpc.install_key(stranger, []),
        ):
            assert await code_of(call) == "rpc.unauthorised"


async def test_key_and_directory_survive_a_restart(three: Founders) -> None:
    await three.found_key()
    await patients.register(three.sessions[NORTH], three.ward.petra.identity, NUMBER, three.members)
    assert await three.desk(NORTH).key() == await three.desks[NORTH].key()
    assert await three.desk(NORTH).forget(three.ward.petra.identity) == 1


async def test_a_service_without_a_key_share_computes_no_partial_tag(three: Founders) -> None:
    south = three.ward.harness.wallets[SOUTH]
    desk = three.desks[NORTH]
    assert await code_of(desk.part(question(three, south), bytes(32), bytes(32))) == "patients.no_share"
    await three.found_key()
    assert await code_of(desk.part(question(three, south), bytes(32), bytes(32))) == "patients.other_key"


async def test_installing_a_key_with_a_forged_deal_is_refused(three: Founders) -> None:
    names = [one.institution for one in three.members]
    deals = [await patients.deal(session, names, 2) for session in three.sessions]
    forged = msgspec.structs.replace(deals[0], key=Wallet.create("stranger").signing.public)
    with pytest.raises(Refused) as refused:
        await patients.install(three.sessions[NORTH], [forged, *deals[1:]])
    assert refused.value.code == "patients.bad_deal"


async def test_a_node_without_a_wallet_refuses_patient_discovery(tmp_path: Path) -> None:
    desk = PatientIndexService(
        folder=tmp_path,
        wallet=None,
        database=None,
        chain_id=bytes(32),
        state=SimpleNamespace,  # type: ignore[arg-type]
        clock=NodeClock(lambda: 0),
        questions_per_day=1,
    )
    assert await code_of(desk.forget(bytes(16))) == "patients.disabled"
    assert await code_of(desk.leave_card(bytes(32), "A")) == "patients.disabled"
    assert (await desk.key(), desk.expire()) == ([], None)


async def test_only_patients_can_store_a_patient_card_and_a_new_card_replaces_the_old(
    three: Founders,
) -> None:
    desk, petra, chain_id = three.desks[NORTH], three.ward.petra, three.ward.harness.chain_id
    now_ms = three.ward.node.clock.now_ms()

    def card(wallet: Wallet, ttl_ms: int = 60_000, who: bytes | None = None) -> str:
        return cards.make_card(wallet, who or wallet.identity, chain_id, now_ms + ttl_ms)

    clerk = await staff(three.sessions[NORTH], "clerk")
    for text, code in (
        (card(Wallet.create("thief"), who=petra.identity), "patients.bad_card"),
        (card(petra, -60_000), "patients.bad_card"),
        (card(petra, 3_600_000), "patients.bad_card"),
        (card(clerk), "patients.bad_card"),
        (card(Wallet.create("stranger")), "identity.unknown"),
        ("nonsense", "patients.bad_card"),
    ):
        assert await code_of(desk.leave_card(LOCATOR, text)) == code
    first, second = bytes([1]) * 32, bytes([2]) * 32
    await desk.leave_card(first, card(petra))
    await desk.leave_card(second, card(petra))
    south = three.ward.harness.wallets[SOUTH]

    async def take(place: bytes, now_ms: int) -> str | None:
        asked = question(three, south, method="patients.take", payload=place, now_ms=now_ms)
        return await desk.take_card(asked, place)

    assert await take(first, now_ms) is None
    assert await take(second, now_ms) == card(petra)
    assert await take(second, now_ms) == card(petra)  # the same question: its answer was lost
    assert await take(second, now_ms + 1) is None
