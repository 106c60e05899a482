"""A trial's off-chain private data, such as seeds, allocations, reasons and entries, encrypted for its readers.

private data = reader count || the content key encrypted for each reader || the encrypted content
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, Final

import msgspec
from nacl.utils import random

from consilium.applications.trials.contract.trial import PLACES_MAX, STRATA_MAX
from consilium.applications.trials.errors import BAD_TEXT, UNREADABLE
from consilium.client import Wallet, boxes, texts
from consilium.ledger.api import InclusionProof, Refused, Tag, codec

READERS_MAX: Final = 4
KEY_BOX_BYTES: Final = boxes.CIPHER_KEY_BYTES + boxes.BOX_OVERHEAD_BYTES
LENGTHS: Final = tuple(length - 1 - READERS_MAX * KEY_BOX_BYTES for length in (4 * 1024, *texts.LENGTHS))
REASON_CHARS_MAX: Final = 2_000
REPORT_CHARS_MAX: Final = 20_000
REACH_CHARS_MAX: Final = 500
"""The maximum length of contact details. In any encoding, they then fit the private data limit of a sender without an
account.
"""
ENTRIES_MAX: Final = 4_096

_FORBIDDEN_CHARS: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
"""Characters that XML cannot contain, which would make an export impossible."""

_Text = Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX)]


class SeedText(codec.Wire, frozen=True):
    """A provider's seed, encrypted for the unblinded statistician."""

    seed: codec.Bytes32


class ArmText(codec.Wire, frozen=True):
    """A participant's allocation, with its Merkle proof against the committed list."""

    participant: codec.Bytes16
    stratum: codec.Uint
    place: codec.Uint
    arm: codec.Uint
    salt: codec.Bytes32
    proof: InclusionProof


class ArmsText(codec.Wire, frozen=True):
    """The arms of all used positions, with one byte string per stratum and one byte per position."""

    strata: Annotated[
        tuple[Annotated[bytes, msgspec.Meta(max_length=PLACES_MAX)], ...], msgspec.Meta(max_length=STRATA_MAX)
    ]


class ReasonText(codec.Wire, frozen=True):
    """The reason for an emergency unblinding."""

    reason: _Text


class ReportText(codec.Wire, frozen=True):
    """A report or follow-up on an adverse reaction."""

    report: Annotated[str, msgspec.Meta(max_length=REPORT_CHARS_MAX)]


class ReachText(codec.Wire, frozen=True):
    """A volunteer's contact details for the site."""

    reach: Annotated[str, msgspec.Meta(min_length=1, max_length=REACH_CHARS_MAX)]


class Entry(codec.Wire, frozen=True):
    """One data value of a participant, with who entered it and when.

    `of` is the number of the entry that it corrects, which is retained. `salt` stops it from being guessed from the
    batch's root.
    """

    number: codec.Uint
    participant: codec.Bytes16
    what: _Text
    value: _Text
    of: codec.Uint | None
    reason: _Text
    by: _Text
    at_ms: codec.Uint
    salt: codec.Bytes16
    key: codec.Bytes32 | None = None
    signature: codec.Bytes64 | None = None


class DataText(codec.Wire, frozen=True):
    """A batch of a site's entries."""

    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=ENTRIES_MAX)]


KINDS: Final[dict[type[codec.Wire], Tag]] = {
    SeedText: Tag("consilium/trials/seed/1"),
    ArmText: Tag("consilium/trials/arm/1"),
    ArmsText: Tag("consilium/trials/arms/1"),
    ReasonText: Tag("consilium/trials/reason/1"),
    ReportText: Tag("consilium/trials/reaction/1"),
    ReachText: Tag("consilium/trials/reach/1"),
    DataText: Tag("consilium/trials/data/1"),
}


def require_text(
    field_label: str, text: str, chars_max: int = REASON_CHARS_MAX, *, may_be_empty: bool = False
) -> None:
    """Raise `trials.bad_text` if a text is empty, too long or has forbidden characters.

    Limits are enforced on decoding, so an unchecked text could be written and never read again.
    """
    if not may_be_empty and not text.strip():
        raise BAD_TEXT(f"{field_label} is empty")
    if len(text) > chars_max:
        raise BAD_TEXT(f"{field_label} has {len(text)} characters; the limit is {chars_max}")
    if forbidden_char := _FORBIDDEN_CHARS.search(text):
        raise BAD_TEXT(f"{field_label} has the character U+{ord(forbidden_char[0]):04X}, which is not text")


def seal(reader_keys: Sequence[bytes], plaintext: codec.Wire) -> bytes:
    """Encrypt a value for the holders of these X25519 keys. Raises ValueError if it is too large."""
    unique_keys = list(dict.fromkeys(reader_keys))
    content_key = random(boxes.CIPHER_KEY_BYTES)
    encrypted_keys = b"".join(boxes.seal_to(reader_key, content_key) for reader_key in unique_keys)
    return (
        bytes([len(unique_keys)])
        + encrypted_keys
        + texts.seal(content_key, plaintext, KINDS[type(plaintext)], LENGTHS)
    )


def unseal[W: codec.Wire](wallet: Wallet, encrypted_data: bytes, plaintext_type: type[W]) -> W:
    """Decrypt a value as one of its readers. Raises `trials.unreadable` or `codec.newer_version`."""
    reader_count = encrypted_data[0] if encrypted_data else 0
    ciphertext = encrypted_data[1 + reader_count * KEY_BOX_BYTES :]
    for reader_index in range(min(reader_count, READERS_MAX)):
        start = 1 + reader_index * KEY_BOX_BYTES
        with suppress(Refused):
            content_key = boxes.open_sealed(wallet.encryption, encrypted_data[start : start + KEY_BOX_BYTES])
            break
    else:
        raise UNREADABLE("the data was not encrypted for this wallet")
    try:
        return texts.unseal(content_key, ciphertext, plaintext_type, KINDS[plaintext_type])
    except ValueError as error:
        raise UNREADABLE(str(error)) from None
