"""What a patient writes to the clinic when booking: who, why, and where to call. No node learns it.

    letter = the slip's letter key, sealed to the clinic (80) || the text, sealed under that key (`sealing/texts.py`)

The clinic opens it with its own key, and the patient with the slip. All letters have one of two lengths.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.applications.visit.errors import BAD_LETTER
from consilium.applications.visit.model.booking_token import Slip
from consilium.client import THING_LETTER_BYTES_MAX, boxes, texts
from consilium.ledger.api import Refused, Tag, codec

NAME_CHARS_MAX: Final = 200
REASON_CHARS_MAX: Final = 1_500

_BOX_BYTES: Final = boxes.CIPHER_KEY_BYTES + boxes.BOX_OVERHEAD_BYTES
_LENGTHS: Final = (1_024 - _BOX_BYTES, THING_LETTER_BYTES_MAX - _BOX_BYTES)
_ONCE: Final = Tag("consilium/visit/letter-box/1")
_NONCE: Final = Tag("consilium/visit/letter-nonce/1")
_TAG: Final = Tag("consilium/visit/letter/1")

Line = Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX)]


class Letter(codec.Wire, frozen=True):
    """`name` and `born` as on an identity card; `contact` is a phone number or address, for when the call fails.
    `patient` is the account on this network, if there is one and the clinic is to write into its chart."""

    name: Line
    born: Line = ""
    contact: Line = ""
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)] = ""
    patient: codec.Bytes16 | None = None


def seal(letter: Letter, slip: Slip, clinic: bytes) -> bytes:
    """Seal it for the slip and for the clinic's encryption key (X25519). The same letter is sealed to the same bytes:
    where the line broke off behind the booking, it is left again. Raises Refused `visit.bad_letter`."""
    if not codec.fits(codec.encode(letter), Letter):  # nobody could open it
        raise BAD_LETTER(f"a reason has at most {REASON_CHARS_MAX} letters, all else {NAME_CHARS_MAX}")
    nonce = _NONCE.digest(slip.secret, codec.encode(letter))[: boxes.CIPHER_NONCE_BYTES]
    try:
        sealed = texts.seal(slip.letter_key, letter, _TAG, _LENGTHS, nonce=nonce)
    except ValueError as error:
        raise BAD_LETTER(str(error)) from None
    once = boxes.box_key_of(_ONCE.digest(slip.secret))
    return boxes.seal_from(once, clinic, slip.letter_key) + sealed


def open_as_patient(sealed: bytes, slip: Slip) -> Letter:
    """What the patient wrote. Raises Refused `visit.bad_letter`."""
    return _opened(sealed, slip.letter_key)


def open_as_clinic(sealed: bytes, clinic: boxes.BoxKey) -> Letter:
    """The same for the clinic. Raises Refused `visit.bad_letter`."""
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
