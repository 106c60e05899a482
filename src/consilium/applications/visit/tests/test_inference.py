"""What two visits of one person have in common on the chain: nothing that is theirs."""

from __future__ import annotations

from consilium.applications.accounts import contract as money
from consilium.applications.accounts.tests import cases as bank
from consilium.applications.visit import contract
from consilium.applications.visit.model import booking_note
from consilium.applications.visit.model.booking_note import Letter
from consilium.applications.visit.model.booking_token import BookingToken
from consilium.applications.visit.tests import cases
from consilium.client.crypto import boxes
from consilium.client.operations.identity import carried
from consilium.client.private_data import letter_digest
from consilium.ledger import codec
from consilium.testkit.contracts import DAY_MS, SOUTH, Actor, ContractHarness, some

CLINIC = boxes.box_key_of(b"\x01" * 32)
ADA = Letter("Ada Example", "1969-03-01", "+49 30 1234", "My knee hurts", bytes(range(16)))


def booked(world: ContractHarness, own: BookingToken, place: int) -> list[codec.Wire]:
    """What the ledger is given of one visit from booking to agreement, each signed by the slip."""
    who = Actor("ada", own.signing, own.visit)
    text = letter_digest(booking_note.seal(ADA, own, CLINIC.public))
    bodies = [
        contract.Book(
            some("hours"), place, who.key.public, "DE", cases.form_of(), text, None, carried.UNSIGNED
        ),
        contract.Join(own.visit, "patient", cases.form_of(), carried.UNSIGNED),
        contract.Confirm(own.visit, carried.UNSIGNED),
    ]
    return [cases.said(world, who, one) for one in bodies]


def values_in(bodies: list[codec.Wire]) -> set[bytes]:
    """Each binary value of 16 to 64 bytes: MessagePack has its length before it."""
    raw = b"".join(map(codec.encode, bodies))
    return {
        raw[at + 2 : at + 2 + size]
        for size in (16, 32, 64)
        for at in range(len(raw) - size - 1)
        if raw[at : at + 2] == bytes((0xC4, size))
    }


def test_two_visits_of_one_patient_share_no_identifying_value_on_chain() -> None:
    world = ContractHarness()
    first, second = (booked(world, BookingToken(bytes([number]) * 16), number) for number in (1, 2))
    shared = values_in(first) & values_in(second)
    assert shared == {some("hours"), cases.form_of()}
    assert not any(
        word in codec.encode(one) for one in first for word in (b"Ada", ADA.patient or b"", b"knee")
    )


def test_separate_vouchers_do_not_link_a_patients_visits() -> None:
    """One that pays for both does: the page says so."""
    waits = money.Awaited(contract.OWED.name, SOUTH.id, some("visit"))
    one, other, again = (
        money.Pledge(hold, SOUTH.id, 25_00, waits, DAY_MS, carried.UNSIGNED)
        for hold in (bank.giving("a").hold, bank.giving("b").hold, bank.giving("a").hold)
    )
    assert values_in([one]) - values_in([other]) == {one.hold}
    assert one.hold in values_in([again])
