"""Somebody with a link reads what a patient shared by it, and nobody else does, and not for longer."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest

from consilium.client.documents import share_link
from consilium.client.operations.charts import erasure, guests
from consilium.client.operations.consent import consent, representation
from consilium.client.operations.network.history import accesses_of, consents_of
from consilium.client.operations.records import records
from consilium.client.rpc.private_data_calls import TRIES_MAX
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.contracts.people.guests import GUESTS, share_link_id
from consilium.ingest.consent.actors import reference_of_identity
from consilium.testkit.memory.network import DAY_MS, MemoryNetwork, code_of, later, network, note
from tests.unit.contracts.care import QUARTER_DAY


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with network() as made:
        await made.import_notes(2)
        yield made


async def invite(care: MemoryNetwork, **options: Any) -> guests.Invited:
    made = await guests.invite(care.patient, "Dr Miller", not_after_ms=later(care), **options)
    await care.tick()
    return made


async def read(care: MemoryNetwork, opened: guests.Opened) -> list[bytes]:
    parts = [part async for part in guests.read(care.south, care.rpc, opened)]
    return [one.payload for part in parts for one in part.opened]


async def test_a_guest_reads_the_shared_records_and_the_patient_sees_the_access(care: MemoryNetwork) -> None:
    link = await invite(care, name="Petra")
    page = f"https://hospital.example/#/open/{link.token}\n"
    spoken = f"{link.passcode[:3]} {link.passcode[3:]}"
    opened = await guests.open_link(care.south, page, spoken)
    shared = opened.shared
    assert (shared.patient, shared.label, shared.name) == (care.petra.identity, "Dr Miller", "Petra")
    assert [one.class_code for one in shared.compartments] == [GENERAL]
    assert opened.wallet.identity == link.guest
    assert await reference_of_identity(care.patient, link.guest) == f"RelatedPerson/{link.guest.hex()}"
    assert sorted(await read(care, opened)) == sorted(note("note", index) for index in range(2))
    (line,) = await accesses_of(care.rpc, care.petra.identity)
    assert (line.reader, line.allow, line.purpose) == (link.guest, True, "PATRQT")
    (known,) = await guests.links(care.patient)
    assert (known.guest, known.standing, known.opened, known.opened_ms) == (
        link.guest,
        "active",
        1,
        line.time_ms,
    )
    assert known.own == share_link.Own(share_link.secret_in(link.token), link.passcode, "Dr Miller")


async def test_a_sensitive_category_is_shared_only_if_selected(care: MemoryNetwork) -> None:
    both = await guests.open_link(
        care.south, (link := await invite(care, classes=(HIV, GENERAL))).token, link.passcode
    )
    assert [one.class_code for one in both.shared.compartments] == [GENERAL, HIV]
    consents = {one.grantee: one.compartments for one in await consents_of(care.rpc, care.petra.identity)}
    assert consents[link.guest] == tuple(sorted(one.compartment for one in both.shared.compartments))


async def test_too_many_wrong_passcodes_lock_the_link(care: MemoryNetwork) -> None:
    link = await invite(care, passcode="000000")
    for number in range(1, TRIES_MAX):
        assert await code_of(guests.open_link(care.south, link.token, f"{number}")) == "letters.wrong_answer"
    assert await guests.open_link(care.south, link.token, "000 000")
    assert await code_of(guests.open_link(care.south, link.token)) == "letters.locked"
    assert await code_of(guests.open_link(care.south, link.token, "000000")) == "letters.locked"
    (known,) = await guests.links(care.patient)
    assert known.own is not None


async def test_a_link_without_a_passcode_opens_with_the_token_alone(care: MemoryNetwork) -> None:
    link = await invite(care, passcode="")
    assert await guests.open_link(care.south, link.token)


async def test_cancelling_a_link_ends_access_but_keeps_its_label(care: MemoryNetwork) -> None:
    link = await invite(care)
    opened = await guests.open_link(care.south, link.token, link.passcode)
    await guests.dismiss(care.patient, link.guest)
    await care.tick()
    assert await code_of(guests.open_link(care.south, link.token, link.passcode)) == "guest.over"
    assert await code_of(read(care, opened)) == "identity.key_not_authorised"
    (known,) = await guests.links(care.patient)
    assert (known.standing, known.own.label) == ("ended", "Dr Miller")
    (granted,) = await consents_of(care.rpc, care.petra.identity)
    assert granted.revoked_ms is not None
    await guests.dismiss(care.patient, link.guest)


async def test_a_cancelled_link_is_rejected_before_the_cancellation_is_certified(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    link = await invite(care)
    place = share_link_id(share_link.link_key_of(share_link.secret_in(link.token)).public)
    before = await care.south.state(GUESTS, place)
    await guests.dismiss(care.patient, link.guest)
    await care.tick()
    session = care.south
    state = session.state

    async def a_block_behind(slot: Any, *parts: bytes) -> Any:
        return before if slot is GUESTS else await state(slot, *parts)

    monkeypatch.setattr(session, "state", a_block_behind)
    assert await code_of(guests.open_link(session, link.token, link.passcode)) == "guest.over"


async def test_a_link_whose_consent_was_revoked_is_not_listed_as_active(care: MemoryNetwork) -> None:
    link = await invite(care)
    (granted,) = await consents_of(care.rpc, care.petra.identity)
    await consent.revoke(care.patient, granted.consent)
    await care.tick()
    (granted,) = await consents_of(care.rpc, care.petra.identity)
    (known,) = await guests.links(care.patient)
    assert (known.guest, known.standing, known.not_after_ms) == (link.guest, "ended", granted.revoked_ms)
    assert known.made_ms == granted.granted_ms


async def test_claiming_an_account_ends_its_earlier_links(care: MemoryNetwork) -> None:
    await invite(care)
    taken = await representation.take_over(care.patient, Wallet.create("own"), lambda kept: None)
    await care.tick()
    before_ms, own = await care.south.tip_ms(), care.session(taken.wallet)
    await guests.invite(own, "Dr Miller", not_after_ms=later(care))
    await care.tick()
    first, second = await guests.links(own)
    assert (first.standing, second.standing) == ("ended", "active")
    assert first.made_ms < first.not_after_ms <= before_ms


@pytest.mark.integration
async def test_a_link_expires_at_its_end_time(care: MemoryNetwork) -> None:
    link = await invite(care)
    await care.pass_time(DAY_MS)
    assert await code_of(guests.open_link(care.south, link.token, link.passcode)) == "guest.over"
    (known,) = await guests.links(care.patient)
    assert known.standing == "over"


async def test_erasing_a_patient_ends_their_links(care: MemoryNetwork) -> None:
    link = await invite(care)
    await erasure.request(care.patient, "consent-withdrawn")
    await care.tick()
    assert await code_of(guests.open_link(care.south, link.token, link.passcode)) == "guest.over"
    (known,) = await guests.links(care.patient)
    assert known.standing == "ended"


async def test_a_malformed_or_unknown_link_is_rejected(care: MemoryNetwork) -> None:
    for text in ("", "abc", "https://hospital.example/#/open/", "A" * 21 + "B"):
        assert await code_of(guests.open_link(care.south, text)) == "guest.bad_link"
    assert await code_of(guests.open_link(care.south, "A" * 22)) == "guest.unknown"


async def test_an_overlong_name_is_rejected_before_the_link_is_submitted(
    care: MemoryNetwork,
) -> None:
    assert await code_of(invite(care, name="x" * 101)) == "guest.bad_text"
    assert await guests.links(care.patient) == []


async def test_a_link_is_cancelled_if_no_node_stores_its_private_data(care: MemoryNetwork) -> None:
    care.service.letters._index.add = _full
    assert await code_of(invite(care)) == "letters.full"
    await care.tick()
    (known,) = await guests.links(care.patient)
    assert (known.standing, known.own) == ("ended", None)


def _full(*_: Any) -> None:
    raise guests.Refused("letters.full")


async def test_a_guardian_shares_the_general_records_by_link(care: MemoryNetwork) -> None:
    mother = care.session(Wallet.create("Grace", "patient"))
    await records.enrol(care.north, "patient", mother.wallet)
    appointment = await representation.appointment(care.patient, mother.identity, "guardian", QUARTER_DAY)
    await representation.appoint(care.patient, appointment)
    child = care.petra.identity
    sensitive = guests.invite(mother, "Nurse", not_after_ms=later(care), classes=[HIV], patient=child)
    assert await code_of(sensitive) == "consent.beyond_bounds"
    made = await guests.invite(mother, "Nurse", not_after_ms=later(care), patient=child)
    await care.tick()
    opened = await guests.open_link(care.south, made.token, made.passcode)
    assert sorted(await read(care, opened)) == sorted(note("note", index) for index in range(2))
    await care.tick()
    assert [(one.standing, one.opened) for one in await guests.links(mother)] == [("active", 1)]
    await representation.dismiss(care.patient, mother.identity)
    await care.tick()
    assert [one.standing for one in await guests.links(mother)] == ["ended"]
