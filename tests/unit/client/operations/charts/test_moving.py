"""A record that is moved is never lost, and never counts twice."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Sequence

import pytest

from consilium.client.operations.charts import access, erasure, moving
from consilium.client.operations.charts.moving import Moved
from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.erasure import erasure as erasure_rules
from consilium.contracts.kernel.classes import GENERAL, HIV, PSYCHIATRY
from consilium.contracts.records import records as entries
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import HEADER, MemoryNetwork, empty_network, note

pytestmark = pytest.mark.integration

DAY_MS = 24 * 60 * 60 * 1000


class Cut(Exception):
    """The program ends here."""


@pytest.fixture
async def care() -> AsyncIterator[MemoryNetwork]:
    async with empty_network() as made:
        await made.admit_petra()
        yield made


async def record(care: MemoryNetwork, *classes: int) -> bytes:
    class_map = await records.class_map_from(care.north, care.petra)
    payload = Payload(note("note", 1), HEADER, classes or (GENERAL,))
    done = await records.import_records(care.north, care.petra.identity, [payload], class_map=class_map)
    await care.tick()
    return done.records[0]


async def second_account(care: MemoryNetwork) -> Wallet:
    other = wallet_of("petra elsewhere")
    await records.enrol(care.north, "patient", other)
    return await records.open_compartments(
        care.session(other), other, care.north.identity, lambda wallet: None
    )


async def move(care: MemoryNetwork, one: bytes, classes: Sequence[int] | None, **given: object) -> Moved:
    moved = await moving.move(care.north, one, classes, **given)  # type: ignore[arg-type]
    await care.tick()
    return moved


async def chart(care: MemoryNetwork, wallet: Wallet) -> dict[bytes, bytes]:
    """What a chart has, without the notes: by record."""
    opened = []
    for line in await records_of(care.rpc, wallet.identity):  # type: ignore[arg-type]
        known = await care.north.state(entries.RECORDS, line.record)
        if line.visible and known is not None:
            author = care.north if known.author == care.north.identity else care.south
            opened.append(await moving.open_own(author, line.record, known))
    replaced = await moving.replaced(care.north, opened)
    return {
        one.record: one.payload
        for one in opened
        if one.record not in replaced and one.header.fields.resource_type != moving.NOTE_TYPE
    }


async def classes_of(care: MemoryNetwork, wallet: Wallet, one: bytes) -> set[int | None]:
    class_map = await records.class_map_from(care.north, wallet)
    known = await care.north.state(entries.RECORDS, one)
    assert known is not None
    return {class_map.class_of(place) for place in (known.compartment, *known.also)}


def refused(code: str) -> pytest.RaisesExc[Refused]:
    return pytest.RaisesExc(Refused, check=lambda refusal: refusal.code == code)


async def allowed(session: Session, one: bytes, care: MemoryNetwork) -> bool:
    return (await access.request(session, "TREAT", record_ids=[one])).allowed


async def test_a_record_moves_to_another_category_unchanged(care: MemoryNetwork) -> None:
    old = await record(care)
    moved = await move(care, old, [HIV], wallet=care.petra)
    assert moved.is_done
    assert await classes_of(care, care.petra, moved.record) == {HIV}
    assert await chart(care, care.petra) == {moved.record: note("note", 1)}


async def test_a_delivered_lab_result_moves_to_its_category_without_a_duplicate(care: MemoryNetwork) -> None:
    payload = Payload(note("reactive", 1), HEADER, (HIV,))
    delivered = await records.deliver(care.south, care.petra.identity, [payload])
    await care.tick()
    moved = await moving.move(care.south, delivered.records[0], [HIV], wallet=care.petra)
    await care.tick()
    assert moved.is_done
    assert await classes_of(care, care.petra, moved.record) == {HIV}
    assert await chart(care, care.petra) == {moved.record: payload.raw}


async def test_a_move_lists_the_readers_of_the_old_record(care: MemoryNetwork) -> None:
    old, other = await record(care), await record(care)
    now_ms = care.node.clock.wall_ms
    await consent.grant(
        care.patient, care.south.identity, ["TREAT"], not_before_ms=now_ms - 1, not_after_ms=now_ms + DAY_MS
    )
    assert await allowed(care.south, old, care)
    assert await allowed(care.south, other, care)
    assert not await allowed(care.west, old, care)
    await care.tick()
    moved = await move(care, old, [PSYCHIATRY], wallet=care.petra)
    assert [(one.reader, one.purpose, one.basis) for one in moved.read_by] == [
        (care.south.identity, "TREAT", "consent")
    ]


async def test_the_chain_does_not_connect_the_old_and_new_records(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, sent = await record(care), []
    submit = care.rpc.submit

    async def submitted(transactions: Sequence[bytes]) -> object:
        sent.extend(transactions)
        return await submit(transactions)

    monkeypatch.setattr(care.rpc, "submit", submitted)
    moved = await move(care, old, [HIV], wallet=care.petra)
    assert [old in raw for raw in sent if old in raw or moved.record in raw] == [False, True]
    assert not any(old in raw and moved.record in raw for raw in sent)


async def test_a_move_by_the_author_alone_gives_the_patient_time_to_contest(
    care: MemoryNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(erasure_rules, "CONTEST_MS", DAY_MS // 100)
    old = await record(care, PSYCHIATRY)
    with refused("records.class_map_missing"):
        await move(care, old, None)
    moved = await move(care, old, [GENERAL])
    assert (moved.is_done, moved.erasure.outcome) == (False, "pending")
    # Both can be read, and the note says which one counts.
    assert await chart(care, care.petra) == {moved.record: note("note", 1)}
    await care.pass_time(DAY_MS // 100 + 10_000)
    again = await move(care, old, [GENERAL])
    assert (again.record, again.is_done) == (moved.record, True)


async def test_the_patients_wallet_completes_a_pending_move_immediately(care: MemoryNetwork) -> None:
    old = await record(care, PSYCHIATRY)
    first = await move(care, old, [GENERAL])
    again = await move(care, old, [GENERAL], wallet=care.petra)
    assert (again.record, again.is_done) == (first.record, True)


async def test_a_record_moves_to_another_account_and_keeps_its_category(care: MemoryNetwork) -> None:
    other = await second_account(care)
    for classes in ((GENERAL,), (HIV, PSYCHIATRY)):
        old = await record(care, *classes)
        moved = await move(care, old, None, wallet=care.petra, to=other)
        assert moved.patient == other.identity
        assert await classes_of(care, other, moved.record) == {*classes}
        assert moved.record in await chart(care, other)
    assert await chart(care, care.petra) == {}


async def test_only_readers_of_both_accounts_learn_where_a_record_came_from(care: MemoryNetwork) -> None:
    """The accounts may be two people's, taken for one."""
    other, old = await second_account(care), await record(care)
    moved = await move(care, old, None, to=other.identity)
    assert moved.erasure.outcome == "pending"
    opened = {}
    for wallet in (care.petra, other):
        for line in await records_of(care.rpc, wallet.identity):  # type: ignore[arg-type]
            known = await care.north.state(entries.RECORDS, line.record)
            assert known is not None
            opened[line.record] = await moving.open_own(care.north, line.record, known)
    there = [one for identifier, one in opened.items() if identifier != old]
    assert len(there) == 2
    assert not any(old.hex().encode() in one.payload for one in there)
    assert await moving.replaced(care.north, there) == {}
    assert await moving.replaced(care.north, [*opened.values()]) == {old: moved.record}


async def test_another_authors_record_is_decrypted_with_the_patients_wallet(care: MemoryNetwork) -> None:
    old = await record(care)
    with refused("erasure.not_yours"):
        await moving.move(care.south, old, [HIV])
    moved = await moving.move(care.south, old, [HIV], wallet=care.petra, custodians=[care.rpc])  # type: ignore[list-item]
    await care.tick()
    known = await care.north.state(entries.RECORDS, moved.record)
    assert known is not None
    assert known.author == care.south.identity
    assert moved.is_done


async def test_a_failed_move_leaves_the_old_record_unchanged(care: MemoryNetwork) -> None:
    old, other = await record(care), await second_account(care)
    for code, given in (
        ("erasure.unknown_record", {"wallet": other, "classes": [HIV]}),
        ("records.class_map_missing", {"classes": [HIV]}),
        ("records.class_map_missing", {"classes": [HIV], "wallet": care.petra, "to": other.identity}),
        ("records.same_place", {"classes": [GENERAL]}),
        ("records.same_place", {"classes": None, "wallet": care.petra}),
    ):
        with refused(code):
            await moving.move(care.north, old, **given)  # type: ignore[arg-type]
    with refused("erasure.unknown_record"):
        await moving.move(care.north, bytes(16), [GENERAL])
    hold, _ = await erasure.hold(
        care.north, care.petra.identity, "legal-obligation", not_after_ms=care.node.clock.wall_ms + DAY_MS
    )
    await care.tick()
    with refused("records.held"):
        await moving.move(care.north, old, [HIV], wallet=care.petra)
    assert await chart(care, care.petra) == {old: note("note", 1)}
    await erasure.lift(care.north, hold)
    await care.tick()
    moved = await move(care, old, [HIV], wallet=care.petra)
    with refused("records.moved_already"):
        await moving.move(care.north, old, [PSYCHIATRY], wallet=care.petra)
    assert await chart(care, care.petra) == {moved.record: note("note", 1)}


async def test_a_provenance_note_by_another_author_cannot_hide_a_record(care: MemoryNetwork) -> None:
    """Any author may say in a chart that a record was replaced: readers believe the record's own author."""
    old = await record(care)
    new = await record(care)
    known = await moving._load_original(care.north, old)
    named = (moving.RECORD_SYSTEM, old)
    lie = Payload(moving._provenance_note(new, known, named, care.south.identity, 0), moving._NOTE_HEADER)
    await records.import_records(care.south, care.petra.identity, [lie])
    await care.tick()
    assert {*await chart(care, care.petra)} == {old, new}


@pytest.mark.parametrize("garbage", [b"", b"[" * 9_000, b"{}", b'{"target": [1], "entity": [2]}', b"\xff"])
def test_a_malformed_provenance_note_is_ignored(garbage: bytes) -> None:
    header = type("Header", (), {"fields": moving._NOTE_HEADER})()
    assert moving._note_references(access.Opened(bytes(16), garbage, header)) == (("", b""), ("", b""))


@pytest.mark.extended
@pytest.mark.parametrize("at", range(30))
async def test_an_interrupted_move_resumes(care: MemoryNetwork, at: int) -> None:
    """Cut off at any call to the node: the patient still reads the record, once, and the same call ends it."""
    old = await record(care)
    calls = 0
    called = care.rpc._called

    def cut(method: str) -> None:
        nonlocal calls
        calls += 1
        if calls > at:
            raise Cut
        called(method)

    care.rpc._called = cut  # type: ignore[method-assign]
    with contextlib.suppress(Cut):
        await moving.move(care.north, old, [HIV], wallet=care.petra)
    care.rpc._called = called  # type: ignore[method-assign]
    await care.tick()
    assert [*(await chart(care, care.petra)).values()] == [note("note", 1)]
    moved = await move(care, old, [HIV], wallet=care.petra)
    assert moved.is_done
    assert await chart(care, care.petra) == {moved.record: note("note", 1)}
