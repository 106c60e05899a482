"""Permits: files in which a patient authorises one pharmacy to claim a prescription.

A permit includes only the slip's read-only view. The pharmacy can read the prescription after claiming it, but
cannot authorise another pharmacy.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Final

import msgspec

from consilium.applications.prescription import contract
from consilium.applications.prescription.errors import BAD_PERMIT
from consilium.applications.prescription.model import slip
from consilium.applications.prescription.model.slip import CODE_TEXT_CHARS_MAX, View
from consilium.client import carried, decode_json, encode_json, refuse_newer

FORMAT: Final = "consilium-prescription-permit/1"
CLAIM: Final = "prescription.claim"
PERMIT_BYTES_MAX: Final = 2 * carried.FILE_BYTES_MAX


@dataclass(frozen=True, slots=True)
class Permit:
    """A slip's read-only view and a signed claim operation for one pharmacy."""

    view: View
    claim: carried.Carried[contract.Claim]


class _File(msgspec.Struct, frozen=True):
    format: str
    view: Annotated[str, msgspec.Meta(max_length=CODE_TEXT_CHARS_MAX)]
    claim: Annotated[bytes, msgspec.Meta(max_length=carried.FILE_BYTES_MAX)]


def write(permit: Permit) -> bytes:
    """Encode a permit file as one line of JSON."""
    return encode_json(_File(FORMAT, permit.view.code, carried.write(permit.claim)))


def read(raw: bytes) -> Permit:
    """Parse a permit file.

    Raises Refused `prescription.bad_permit`, `prescription.bad_code`, `carried.*`, `codec.newer_version`.
    """
    if len(raw) > PERMIT_BYTES_MAX:
        raise BAD_PERMIT(f"the file has {len(raw)} bytes; the limit is {PERMIT_BYTES_MAX}")
    refuse_newer(raw, "the permit", FORMAT)
    try:
        file = decode_json(raw, _File)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BAD_PERMIT(str(error)) from None
    if file.format != FORMAT:
        raise BAD_PERMIT(f"the file's format is {file.format[:80]!r}")
    return Permit(slip.read(file.view).view, carried.read(file.claim, CLAIM, contract.Claim))
