"""The booking note: a patient's name, reason and contact details, encrypted so that no node can read them.

    note = the token's note key, encrypted for the clinic (80 bytes) || the text, encrypted with that key

The clinic decrypts it with its own key, and the patient with the booking token. Every note is padded to one of two
lengths.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.applications.visit.errors import BAD_LETTER
from consilium.applications.visit.model.booking_token import BookingToken
from consilium.client import THING_LETTER_BYTES_MAX, boxes, texts
from consilium.ledger.api import Refused, Tag, codec

NAME_CHARS_MAX: Final = 200
REASON_CHARS_MAX: Final = 1_500
TICKET_BYTES: Final = 16

_BOX_BYTES: Final = boxes.CIPHER_KEY_BYTES + boxes.BOX_OVERHEAD_BYTES
_LENGTHS: Final = (1_024 - _BOX_BYTES, THING_LETTER_BYTES_MAX - _BOX_BYTES)
_ONCE: Final = Tag("consilium/visit/letter-box/1")
_NONCE: Final = Tag("consilium/visit/letter-nonce/1")
_TICKET: Final = Tag("consilium/visit/letter-ticket/1")
_TAG: Final = Tag("consilium/visit/letter/1")

Line = Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX)]


class Letter(codec.Wire, frozen=True):
    """A patient's booking details. `name` and `born` are as on an identity document.

    `contact` is a phone number or address in case the call fails. `patient` is their account on this network, if
    they have one and want the clinic to write to its chart.
    """

    name: Line
    born: Line = ""
    contact: Line = ""
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)] = ""
    patient: codec.Bytes16 | None = None


def seal(letter: Letter, slip: BookingToken, clinic: bytes) -> bytes:
    """Encrypt a note for the booking token and the clinic's X25519 key. Raises `visit.bad_letter` if it is too long.

    Encryption is deterministic, so the same bytes can be resent after an interrupted booking.
    """
    if not codec.fits(codec.encode(letter), Letter):  # it could not be decoded again
        raise BAD_LETTER(
            f"the reason can have at most {REASON_CHARS_MAX} characters, and other fields {NAME_CHARS_MAX}"
        )
    nonce = _NONCE.digest(slip.secret, codec.encode(letter))[: boxes.CIPHER_NONCE_BYTES]
    try:
        sealed = texts.seal(slip.letter_key, letter, _TAG, _LENGTHS, nonce=nonce)
    except ValueError as error:
        raise BAD_LETTER(str(error)) from None
    once = boxes.box_key_of(_ONCE.digest(slip.secret))
    return boxes.seal_from(once, clinic, slip.letter_key) + sealed


def ticket_of(letter: Letter, slip: BookingToken) -> bytes:
    """Return the ticket of a note's deposit, which is the same on a retry with the same details."""
    return _TICKET.digest(slip.secret, codec.encode(letter))[:TICKET_BYTES]


def to_text(letter: Letter) -> str:
    """Return a note as the JSON text of a deposit."""
    return msgspec.json.encode(
        msgspec.structs.asdict(letter) | {"patient": (letter.patient or b"").hex()}
    ).decode()


def from_text(text: str) -> Letter:
    """Parse the result of `to_text`. Raises `visit.bad_letter`."""
    try:
        fields = msgspec.json.decode(text, type=dict[str, str])
        *texts_given, patient = (fields.get(name, "") for name in Letter.__struct_fields__)
        return msgspec.convert([*texts_given, bytes.fromhex(patient) or None], Letter)
    except (msgspec.DecodeError, ValueError) as error:
        raise BAD_LETTER(str(error)) from None


def open_as_patient(sealed: bytes, slip: BookingToken) -> Letter:
    """Decrypt a booking note with the patient's token. Raises `visit.bad_letter` on failure."""
    return _opened(sealed, slip.letter_key)


def open_as_clinic(sealed: bytes, clinic: boxes.BoxKey) -> Letter:
    """Decrypt a booking note with the clinic's key. Raises `visit.bad_letter` on failure."""
    try:
        key = boxes.open_sealed(clinic, sealed[:_BOX_BYTES])
    except Refused as refusal:
        raise BAD_LETTER(refusal.detail) from None
    return _opened(sealed, key)


def _opened(sealed: bytes, key: bytes) -> Letter:
    try:
        return texts.unseal(key, sealed[_BOX_BYTES:], Letter, _TAG)
    except ValueError as error:
        raise BAD_LETTER(str(error)) from None
