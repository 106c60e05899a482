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
_EPHEMERAL_KEY: Final = Tag("consilium/visit/letter-box/1")
_NONCE: Final = Tag("consilium/visit/letter-nonce/1")
_TICKET: Final = Tag("consilium/visit/letter-ticket/1")
_TAG: Final = Tag("consilium/visit/letter/1")
_CHOICE_PREFIX: Final = "\nconsilium:appointment/"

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


class Choice(msgspec.Struct, frozen=True, kw_only=True):
    """What the patient chose when booking. The texts are for the patient's own page.

    Attributes:
        service_id: The id of a service in the clinic's directory listing, or an empty string.
        place: The name and the address of the service's location.
        chart: Whether the appointment may be filed in the patient's chart.
        time_zone: The IANA name of the clinic's zone, if the appointment is in person and the zone is known.
    """

    is_in_person: bool = False
    service_id: Line = ""
    service: Line = ""
    clinician: Line = ""
    place: Line = ""
    is_self_paid: bool = False
    chart: bool = True
    time_zone: Line = ""


def with_choice(reason: str, choice: Choice) -> str:
    """Append a choice to a reason as its last line, so that the note keeps the format that earlier releases read."""
    return reason + _CHOICE_PREFIX + msgspec.json.encode(choice).decode()


def split_choice(note: Letter) -> tuple[Letter, Choice]:
    """Separate a note from the choice in its reason. A note without a valid choice is for a video visit."""
    reason, prefix, choice_json = note.reason.rpartition(_CHOICE_PREFIX)
    try:
        choice = msgspec.json.decode(choice_json, type=Choice) if prefix else None
    except msgspec.DecodeError, RecursionError:
        choice = None
    return (note, Choice()) if choice is None else (msgspec.structs.replace(note, reason=reason), choice)


def seal(note: Letter, token: BookingToken, clinic_key: bytes) -> bytes:
    """Encrypt a note for the booking token and the clinic's X25519 key. Raises `visit.bad_letter` if it is too long.

    Encryption is deterministic, so the same bytes can be resent after an interrupted booking.
    """
    if not codec.fits(codec.encode(note), Letter):  # it could not be decoded again
        raise BAD_LETTER(
            f"the reason can have at most {REASON_CHARS_MAX} characters, and other fields {NAME_CHARS_MAX}"
        )
    nonce = _NONCE.digest(token.secret, codec.encode(note))[: boxes.CIPHER_NONCE_BYTES]
    try:
        ciphertext = texts.seal(token.letter_key, note, _TAG, _LENGTHS, nonce=nonce)
    except ValueError as error:
        raise BAD_LETTER(str(error)) from None
    ephemeral_key = boxes.box_key_of(_EPHEMERAL_KEY.digest(token.secret))
    return boxes.seal_from(ephemeral_key, clinic_key, token.letter_key) + ciphertext


def ticket_of(note: Letter, token: BookingToken) -> bytes:
    """Derive the id under which the clinic stores a note. A retry with the same details gets the same id."""
    return _TICKET.digest(token.secret, codec.encode(note))[:TICKET_BYTES]


def to_text(note: Letter) -> str:
    """Serialise a note as JSON for storage in the clinic's database."""
    return msgspec.json.encode(
        msgspec.structs.asdict(note) | {"patient": (note.patient or b"").hex()}
    ).decode()


def from_text(note_json: str) -> Letter:
    """Parse the result of `to_text`. Raises `visit.bad_letter`."""
    try:
        fields = msgspec.json.decode(note_json, type=dict[str, str])
        *text_fields, patient_hex = (fields.get(name, "") for name in Letter.__struct_fields__)
        return msgspec.convert([*text_fields, bytes.fromhex(patient_hex) or None], Letter)
    except (msgspec.DecodeError, ValueError) as error:
        raise BAD_LETTER(str(error)) from None


def open_as_patient(encrypted_note: bytes, token: BookingToken) -> Letter:
    """Decrypt a booking note with the patient's token. Raises `visit.bad_letter` on failure."""
    return _decrypt(encrypted_note, token.letter_key)


def open_as_clinic(encrypted_note: bytes, clinic_key: boxes.BoxKey) -> Letter:
    """Decrypt a booking note with the clinic's key. Raises `visit.bad_letter` on failure."""
    try:
        note_key = boxes.open_sealed(clinic_key, encrypted_note[:_BOX_BYTES])
    except Refused as refusal:
        raise BAD_LETTER(refusal.detail) from None
    return _decrypt(encrypted_note, note_key)


def _decrypt(encrypted_note: bytes, note_key: bytes) -> Letter:
    try:
        return texts.unseal(note_key, encrypted_note[_BOX_BYTES:], Letter, _TAG)
    except ValueError as error:
        raise BAD_LETTER(str(error)) from None
