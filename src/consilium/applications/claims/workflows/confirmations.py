"""The file in which a patient confirms that they received a service.

It includes the code that providers read from the member card, so the provider does not need to type that code.
"""

from __future__ import annotations

from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.applications.claims import contract
from consilium.applications.claims.client import Slip
from consilium.applications.claims.errors import BAD_SLIP
from consilium.applications.claims.model import cards
from consilium.client import carried, decode_json, encode_json, refuse_newer
from consilium.formats import CODE_TEXT_CHARS_MAX

FORMAT: Final = "consilium-claims-slip/1"
SLIP_BYTES_MAX: Final = 2 * carried.FILE_BYTES_MAX


class ConfirmationFile(NamedTuple):
    """A parsed confirmation file: the 16-byte code that providers read from the member card, and the patient's signed
    confirmation of a service.
    """

    card_code: bytes
    confirmation: Slip


class _File(msgspec.Struct, frozen=True):
    format: str
    card: Annotated[str, msgspec.Meta(max_length=CODE_TEXT_CHARS_MAX)]
    act: Annotated[bytes, msgspec.Meta(max_length=carried.FILE_BYTES_MAX)]


def write(card: cards.Card, confirmation: Slip) -> bytes:
    """Encode a service confirmation file as one line of JSON."""
    return encode_json(_File(FORMAT, card.shown.code, carried.write(confirmation)))


def read(raw: bytes) -> ConfirmationFile:
    """Parse a service confirmation file.

    Raises Refused `claims.bad_slip`, `claims.bad_code`, `carried.*`, `codec.newer_version`.
    """
    if len(raw) > SLIP_BYTES_MAX:
        raise BAD_SLIP(f"the file has {len(raw)} bytes; the limit is {SLIP_BYTES_MAX}")
    refuse_newer(raw, "the confirmation file", FORMAT)
    try:
        file = decode_json(raw, _File)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BAD_SLIP(str(error)) from None
    if file.format != FORMAT:
        raise BAD_SLIP(f"its format is {file.format[:80]!r}")
    return ConfirmationFile(cards.read(file.card), carried.read(file.act, "claims.confirm", contract.Confirm))
