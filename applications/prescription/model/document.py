"""What the chain never sees of a prescription: the sealed text, and the note of what was given.

The text is the doctor's FHIR Bundle with plain limits beside it, signed by the doctor for this one slip, so that nobody
puts it behind another. The note says what pharmacies gave so far. Each entry is signed by its pharmacy: the next one
cannot change it.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Sequence
from datetime import date
from decimal import Decimal
from typing import Annotated, Final, Literal, TypeVar

import msgspec

from consilium.applications.prescription.errors import TEXT_DIFFERS, TOO_LONG
from consilium.client import Wallet, texts
from consilium.ledger.api import Digest, Refused, Tag, codec, verify

ENTRIES_MAX: Final = 1_024
DISPENSES_MAX: Final = 64
WORD_CHARS_MAX: Final = 200
NAMES_MAX: Final = 16

_TEXT: Final = Tag("consilium/prescription/text/1")
_ENTRY: Final = Tag("consilium/prescription/note/1")
_RESOURCE: Final = Tag("consilium/prescription/resource/1")

_W = TypeVar("_W", bound=codec.Wire)

Word = Annotated[str, msgspec.Meta(max_length=WORD_CHARS_MAX)]
Names = Annotated[tuple[Word, ...], msgspec.Meta(max_length=NAMES_MAX)]
"""By which a person or a product may be known: `system|value` of each identifier or coding. Two are the same where they
share one, and differ where they have one of the same system and none in common."""
Few = Annotated[int, msgspec.Meta(ge=0, le=100_000)]
Resource = Annotated[bytes, msgspec.Meta(max_length=texts.OPEN_BYTES_MAX)]


# --- what both sides know of a prescription --------------------------------------------------------------------------


class Prescription(codec.Wire, frozen=True, kw_only=True):
    """One medicine as it was prescribed: what is read from a MedicationRequest and what it refers to.

    `bundle` are the bytes that the doctor signs, JSON or XML. `amount` is given at one time, and again `repeats` times;
    None where none is said, or in packs that dispenses do not count in: then the whole is given at once.
    """

    bundle: Resource
    request: Word
    """The MedicationRequest's id in the bundle."""
    patient: Names
    medicine: Word
    """As people call it."""
    products: Names
    amount: Decimal | None
    unit: Word
    repeats: Few = 0
    every_days: Few = 0
    """From one time to the next, at least."""
    written: date
    first_day: date | None = None
    last_day: date | None = None
    """Included. None where the rules of the country say it."""
    may_substitute: bool = True
    category: Word = ""
    """Which rules hold for it: a word of the country's rules, such as `schedule-2` or `discharge`."""
    country: Word = ""
    replaces: Word | None = None
    """The id of the MedicationRequest whose place it takes."""


class Limits(codec.Wire, frozen=True, kw_only=True):
    """What a country's rules make of a prescription: plain, so that whoever fills it needs no rules.

    Times are exact to the millisecond: from `from_ms` on, before `until_ms`. `total` and `portion` are in `unit`.
    """

    total: Decimal
    portion: Decimal
    """At most so much at one time, and again `every_days` later."""
    unit: Word
    from_ms: codec.Uint
    until_ms: codec.Uint
    every_days: Few = 0
    fills: Few = 255
    """How often something is given at all; 1 where parts are not allowed."""
    transfers: Few = 255
    rest_until_ms: codec.Uint | None = None
    """Once something was given: until when the rest is."""
    may_substitute: bool = True
    zone: Word = "UTC"
    """The time zone in which days begin and end."""
    rules: Names = ()
    """What the limits follow from, for people: a law's name and section."""


class Dispense(codec.Wire, frozen=True, kw_only=True):
    """What a pharmacy gave, as a MedicationDispense says it. `amount` is None where that does not count in the
    prescription's unit."""

    id: Word
    patient: Names = ()
    products: Names = ()
    amount: Decimal | None = None
    unit: Word = ""
    resource: Resource = b""
    """As it was written, JSON or XML, with what it refers to."""


# --- what is sealed -------------------------------------------------------------------------------------------------


class Text(codec.Wire, frozen=True):
    """A prescription of one slip: `key` is the slip's, `clinic` the institution that issues it. `signature` is the
    doctor's, over all the rest."""

    key: codec.Bytes32
    clinic: codec.Bytes16
    doctor: codec.Bytes16
    doctor_key: codec.Bytes32
    signed_ms: codec.Uint
    prescription: Prescription
    limits: Limits
    signature: codec.Bytes64


class Entry(codec.Wire, frozen=True):
    """What one pharmacy did: gave something, gave it in an emergency (`supply`), or took its last giving back.

    `dispenses` have no resources here: these stand in the note, under the digest `resources`.
    """

    act: Literal["fill", "reverse", "supply"]
    pharmacy: codec.Bytes16
    pharmacy_key: codec.Bytes32
    time_ms: codec.Uint
    amount: Decimal
    dispenses: Annotated[tuple[Dispense, ...], msgspec.Meta(max_length=DISPENSES_MAX)]
    resources: codec.Bytes32
    signature: codec.Bytes64


class Note(codec.Wire, frozen=True):
    """All that was given, oldest first, and the resources of each entry; none where these became too long."""

    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()
    resources: Annotated[tuple[tuple[Resource, ...], ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()

    def given(self) -> Decimal:
        """The sum, in the prescription's unit."""
        return sum((-one.amount if one.act == "reverse" else one.amount for one in self.entries), Decimal(0))

    def dispenses(self) -> set[str]:
        """The ids of all MedicationDispenses that were booked, those taken back too."""
        return {dispense.id for entry in self.entries for dispense in entry.dispenses}


_UNSIGNED: Final = bytes(64)


def sign_text(
    doctor: Wallet,
    chain_id: bytes,
    *,
    key: bytes,
    clinic: bytes,
    prescription: Prescription,
    limits: Limits,
    signed_ms: int,
    who: bytes | None = None,
) -> Text:
    """The text of the slip with this key, signed by a wallet of the doctor's; `who` is the doctor, where the wallet's
    key was added later."""
    identity = who or doctor.identity
    bare = Text(key, clinic, identity, doctor.signing.public, signed_ms, prescription, limits, _UNSIGNED)
    return msgspec.structs.replace(bare, signature=doctor.signing.sign(_digest(_TEXT, chain_id, bare)))


def is_signed(text: Text, chain_id: bytes) -> bool:
    """Whether the signature is good. Whose key it is, the ledger says."""
    return verify(text.doctor_key, _digest(_TEXT, chain_id, text), text.signature)


def noted(
    note: Note,
    wallet: Wallet,
    chain_id: bytes,
    *,
    pharmacy: bytes,
    key: bytes,
    act: Literal["fill", "reverse", "supply"],
    amount: Decimal,
    dispenses: Sequence[Dispense],
    time_ms: int,
) -> Note:
    """The note with one entry more, signed by a wallet that speaks for the pharmacy, for the slip with this key."""
    resources = tuple(one.resource for one in dispenses)
    bare = Entry(
        act=act,
        pharmacy=pharmacy,
        pharmacy_key=wallet.signing.public,
        time_ms=time_ms,
        amount=amount,
        dispenses=tuple(msgspec.structs.replace(one, resource=b"") for one in dispenses),
        resources=_RESOURCE.digest(codec.encode(resources)),
        signature=_UNSIGNED,
    )
    signature = wallet.signing.sign(_digest(_ENTRY, chain_id, bare, key))
    entry = msgspec.structs.replace(bare, signature=signature)
    return Note((*note.entries, entry), (*note.resources, resources))


def is_noted(entry: Entry, chain_id: bytes, key: bytes) -> bool:
    """Whether the signature is good, for the slip with this key. Whose key it is, the ledger says."""
    return verify(entry.pharmacy_key, _digest(_ENTRY, chain_id, entry, key), entry.signature)


def _digest(tag: Tag, chain_id: bytes, signed: Text | Entry, key: bytes = b"") -> Digest:
    return tag.digest(codec.encode((chain_id, key, msgspec.structs.replace(signed, signature=_UNSIGNED))))


# --- letters --------------------------------------------------------------------------------------------------------


def seal_text(key: bytes, text: Text) -> bytes:
    """Under a slip's document key. Raises Refused `prescription.too_long`."""
    return _seal(key, text, _TEXT)


def seal_note(key: bytes, note: Note) -> bytes:
    """Under a slip's document key. Where it becomes too long, the oldest resources are left out; what was given, when
    and by whom stays. Raises Refused `prescription.too_long`."""

    def sealed(left_out: int) -> bytes | None:
        kept = ((),) * left_out + note.resources[left_out:]
        try:
            return _seal(key, Note(note.entries, kept), _ENTRY)
        except Refused:
            return None

    all_of_it = sealed(0)
    if all_of_it is not None:
        return all_of_it
    fewest = bisect(range(len(note.entries)), False, key=lambda left_out: sealed(left_out) is not None)
    shorter = sealed(fewest)
    if shorter is None:
        raise TOO_LONG(f"{len(note.entries)} fillings")
    return shorter


def open_text(key: bytes, sealed: bytes) -> Text:
    """What `seal_text` sealed. Raises Refused `prescription.text_differs`, `codec.newer_version`."""
    return _open(key, sealed, Text, _TEXT)


def open_note(key: bytes, sealed: bytes) -> Note:
    """What `seal_note` sealed. Raises Refused `prescription.text_differs`, `codec.newer_version`."""
    return _open(key, sealed, Note, _ENTRY)


def _seal(key: bytes, value: codec.Wire, tag: Tag) -> bytes:
    try:
        return texts.seal(key, value, tag)
    except ValueError as error:
        raise TOO_LONG(str(error)) from None


def _open(key: bytes, sealed: bytes, kind: type[_W], tag: Tag) -> _W:
    try:
        return texts.unseal(key, sealed, kind, tag)
    except ValueError as error:
        raise TEXT_DIFFERS(str(error)) from None
