"""What patients write: for the clinic and themselves, whole or not at all, and always in one of two lengths."""

from __future__ import annotations

import pytest

from consilium.applications.visit.model import booking_note
from consilium.applications.visit.model.booking_note import Letter
from consilium.applications.visit.model.booking_token import BookingToken
from consilium.client.crypto import boxes
from consilium.ledger.errors import Refused

SLIP, OTHER = BookingToken(bytes(16)), BookingToken(bytes(15) + b"\x01")
CLINIC, SOMEBODY = (boxes.box_key_of(bytes([number]) * 32) for number in (1, 2))
ADA = Letter("Ada Example", "1969-03-01", "+49 30 1234", "My knee hurts \N{WINKING FACE}", bytes(16))


def refusal(*given: object) -> str:
    *arguments, call = given
    with pytest.raises(Refused) as refused:
        call(*arguments)  # type: ignore[operator]
    return refused.value.code


def test_only_the_clinic_and_the_patient_can_decrypt_a_booking_note() -> None:
    sealed = booking_note.seal(ADA, SLIP, CLINIC.public)
    assert booking_note.open_as_clinic(sealed, CLINIC) == booking_note.open_as_patient(sealed, SLIP) == ADA
    assert refusal(sealed, SOMEBODY, booking_note.open_as_clinic) == "visit.bad_letter"
    assert refusal(sealed, OTHER, booking_note.open_as_patient) == "visit.bad_letter"
    assert refusal(sealed[:40], CLINIC, booking_note.open_as_clinic) == "visit.bad_letter"


def test_note_encryption_is_deterministic_and_different_notes_get_different_nonces() -> None:
    one, again = (booking_note.seal(ADA, SLIP, CLINIC.public) for _ in range(2))
    other = booking_note.seal(Letter("Ada Example"), SLIP, CLINIC.public)
    assert one == again
    nonces = {sealed[81:105] for sealed in (one, other, booking_note.seal(ADA, OTHER, CLINIC.public))}
    assert len(nonces) == 3


def test_booking_notes_are_padded_to_hide_their_length() -> None:
    texts = ("", "x" * 300, "My knee hurts. " * 100)
    assert {len(booking_note.seal(Letter("Ada", reason=text), SLIP, CLINIC.public)) for text in texts} == {
        1_024
    }
    assert refusal(Letter("x" * 201), SLIP, CLINIC.public, booking_note.seal) == "visit.bad_letter"
