"""A prescription's encrypted off-chain data: the prescription text and the dispensing record (note).

The text is the doctor's FHIR Bundle with explicit limits. The doctor signs it for one slip, so it cannot be
attached to another. The note lists what has been dispensed. Each pharmacy signs its own entries, so a later
pharmacy cannot alter them.
"""

from __future__ import annotations

import re
from bisect import bisect
from collections.abc import Iterable, Sequence
from datetime import date
from decimal import Decimal
from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.prescription.errors import TEXT_DIFFERS, TOO_LONG
from consilium.client import Wallet, texts
from consilium.ledger.api import Digest, Refused, Tag, codec, verify

ENTRIES_MAX: Final = 1_024
DISPENSES_MAX: Final = 64
WORD_CHARS_MAX: Final = 200
NAMES_MAX: Final = 16
AS_PRESCRIBED: Final = "as prescribed"
"""The medication's name in a dispense that was built without the prescription. It names no product."""
REASON_PREFIX: Final = "Not a duplicate: "
"""The start of the entry in `Limits.rules` that holds the prescriber's reason for issuing a suspected duplicate."""
OVERRIDE_PREFIX: Final = "Alert overridden: "
"""The start of the entry in `Limits.rules` that holds the prescriber's reason for overriding a critical alert."""
CHART_PREFIX: Final = "urn:consilium:chart|"
"""The start of the entry in `Prescription.patient` that names an account which the order itself does not name."""

_ACCOUNT: Final = re.compile(r"(?:urn:consilium:(?:chart|person)|Patient)\|([0-9a-f]{32})")

_TEXT: Final = Tag("consilium/prescription/text/1")
_ENTRY: Final = Tag("consilium/prescription/note/1")
_RESOURCE: Final = Tag("consilium/prescription/resource/1")


Word = Annotated[str, msgspec.Meta(max_length=WORD_CHARS_MAX)]
Names = Annotated[tuple[Word, ...], msgspec.Meta(max_length=NAMES_MAX)]
"""The identifiers or codings of a person or product, as `system|value`.

Two lists match if they share a value, and conflict if they share a system but no value.
"""
Few = Annotated[int, msgspec.Meta(ge=0, le=100_000)]
Resource = Annotated[bytes, msgspec.Meta(max_length=texts.OPEN_BYTES_MAX)]


# --- the parsed prescription ------------------------------------------------------------------------------------------


class Prescription(codec.Wire, frozen=True, kw_only=True):
    """The order for one medicine, parsed from a MedicationRequest and the resources that it refers to.

    `bundle` is the JSON or XML that the doctor signs. `amount` is the quantity for each fill, with `repeats`
    refills. It is None if it is missing or in packs that dispenses do not count, and everything is then dispensed
    in one fill.
    """

    bundle: Resource
    request: Word
    """The MedicationRequest's id in the bundle."""
    patient: Names
    medicine: Word
    """The medicine's display name."""
    products: Names
    amount: Decimal | None
    unit: Word
    repeats: Few = 0
    every_days: Few = 0
    """The minimum number of days between fills."""
    written: date
    first_day: date | None = None
    last_day: date | None = None
    """The last valid day, inclusive. None if the country's rules determine it."""
    may_substitute: bool = True
    category: Word = ""
    """The kind of prescription under the country's rules, such as `schedule-2` or `discharge`."""
    country: Word = ""
    replaces: Word | None = None
    """The id of the MedicationRequest that this one replaces."""


class Limits(codec.Wire, frozen=True, kw_only=True):
    """The explicit limits that a country's rules impose on a prescription, so that a pharmacy does not need the rules.

    It is valid from `from_ms` up to but excluding `until_ms`. `total` and `portion` are in `unit`.
    """

    total: Decimal
    portion: Decimal
    """The maximum quantity for each interval of `every_days`."""
    unit: Word
    from_ms: codec.Uint
    until_ms: codec.Uint
    every_days: Few = 0
    fills: Few = 255
    """The maximum number of fills. It is 1 if partial fills are not allowed."""
    transfers: Few = 255
    rest_until_ms: codec.Uint | None = None
    """The deadline for dispensing the remainder after a partial fill."""
    may_substitute: bool = True
    zone: Word = "UTC"
    """The time zone in which days begin and end."""
    rules: Names = ()
    """Citations of the laws that the limits come from, and notes for the pharmacist, for display."""


class Dispense(codec.Wire, frozen=True, kw_only=True):
    """A parsed MedicationDispense. `amount` is None if it is not stated in the prescription's unit."""

    id: Word
    patient: Names = ()
    products: Names = ()
    amount: Decimal | None = None
    unit: Word = ""
    resource: Resource = b""
    """The original JSON or XML, with the resources that it refers to."""


# --- the encrypted data -----------------------------------------------------------------------------------------------


class Text(codec.Wire, frozen=True):
    """The signed prescription for the slip with public key `key`, issued by `clinic`.

    The doctor signs all other fields.
    """

    key: codec.Bytes32
    clinic: codec.Bytes16
    doctor: codec.Bytes16
    doctor_key: codec.Bytes32
    signed_ms: codec.Uint
    prescription: Prescription
    limits: Limits
    signature: codec.Bytes64


class Entry(codec.Wire, frozen=True):
    """One pharmacy's signed entry: a fill, an emergency supply, or the reversal of its last dispensing.

    The dispenses' FHIR resources are stored in the note, and `resources` is their digest.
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
    """The dispensing record, oldest entry first, with each entry's FHIR resources unless they were dropped for size."""

    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()
    resources: Annotated[tuple[tuple[Resource, ...], ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()

    def given(self) -> Decimal:
        """Return the net dispensed quantity in the prescription's unit."""
        return sum(
            (-entry.amount if entry.act == "reverse" else entry.amount for entry in self.entries), Decimal(0)
        )

    def dispenses(self) -> set[str]:
        """Return the ids of all recorded MedicationDispenses, including reversed ones."""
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
    doctor_id: bytes | None = None,
) -> Text:
    """Sign a prescription for the slip with this key. `doctor_id` is the doctor's id if the wallet's key was added
    later.
    """
    signer_id = doctor_id or doctor.identity
    unsigned_text = Text(
        key, clinic, signer_id, doctor.signing.public, signed_ms, prescription, limits, _UNSIGNED
    )
    return msgspec.structs.replace(
        unsigned_text, signature=doctor.signing.sign(_digest(_TEXT, chain_id, unsigned_text))
    )


def is_signed(prescription_text: Text, chain_id: bytes) -> bool:
    """Return whether the doctor's signature is valid. The caller must check on the ledger who owns the key."""
    return verify(
        prescription_text.doctor_key, _digest(_TEXT, chain_id, prescription_text), prescription_text.signature
    )


def with_signed_entry(
    note: Note,
    wallet: Wallet,
    chain_id: bytes,
    *,
    pharmacy: bytes,
    key: bytes,
    entry_kind: Literal["fill", "reverse", "supply"],
    amount: Decimal,
    dispenses: Sequence[Dispense],
    time_ms: int,
) -> Note:
    """Return the dispensing record with a new entry, which the pharmacy's wallet signs for the slip with this key."""
    resources = tuple(dispense.resource for dispense in dispenses)
    unsigned_entry = Entry(
        act=entry_kind,
        pharmacy=pharmacy,
        pharmacy_key=wallet.signing.public,
        time_ms=time_ms,
        amount=amount,
        dispenses=tuple(msgspec.structs.replace(dispense, resource=b"") for dispense in dispenses),
        resources=_RESOURCE.digest(codec.encode(resources)),
        signature=_UNSIGNED,
    )
    signature = wallet.signing.sign(_digest(_ENTRY, chain_id, unsigned_entry, key))
    entry = msgspec.structs.replace(unsigned_entry, signature=signature)
    return Note((*note.entries, entry), (*note.resources, resources))


def is_entry_signed(entry: Entry, chain_id: bytes, slip_key: bytes) -> bool:
    """Return whether an entry's signature is valid for this slip. The caller must check who owns the signing key."""
    return verify(entry.pharmacy_key, _digest(_ENTRY, chain_id, entry, slip_key), entry.signature)


def _digest(tag: Tag, chain_id: bytes, signed_value: Text | Entry, slip_key: bytes = b"") -> Digest:
    return tag.digest(
        codec.encode((chain_id, slip_key, msgspec.structs.replace(signed_value, signature=_UNSIGNED)))
    )


# --- encryption -------------------------------------------------------------------------------------------------------


def seal_text(document_key: bytes, prescription_text: Text) -> bytes:
    """Encrypt a prescription under a slip's document key. Raises Refused `prescription.too_long`."""
    return _seal(document_key, prescription_text, _TEXT)


def seal_note(document_key: bytes, dispensing_note: Note) -> bytes:
    """Encrypt a dispensing record under a slip's document key. Raises Refused `prescription.too_long`.

    If it is too long, the oldest FHIR resources are dropped. Quantities, times and pharmacies are always kept.
    """

    def try_encrypt(dropped_count: int) -> bytes | None:
        remaining_resources = ((),) * dropped_count + dispensing_note.resources[dropped_count:]
        try:
            return _seal(document_key, Note(dispensing_note.entries, remaining_resources), _ENTRY)
        except Refused:
            return None

    complete_ciphertext = try_encrypt(0)
    if complete_ciphertext is not None:
        return complete_ciphertext
    fewest_dropped = bisect(
        range(len(dispensing_note.entries)),
        False,
        key=lambda dropped_count: try_encrypt(dropped_count) is not None,
    )
    shortened_ciphertext = try_encrypt(fewest_dropped)
    if shortened_ciphertext is None:
        raise TOO_LONG(f"{len(dispensing_note.entries)} fills")
    return shortened_ciphertext


def open_text(document_key: bytes, ciphertext: bytes) -> Text:
    """Decrypt the output of `seal_text`. Raises Refused `prescription.text_differs`, `codec.newer_version`."""
    return _open(document_key, ciphertext, Text, _TEXT)


def open_note(document_key: bytes, ciphertext: bytes) -> Note:
    """Decrypt the output of `seal_note`. Raises Refused `prescription.text_differs`, `codec.newer_version`."""
    return _open(document_key, ciphertext, Note, _ENTRY)


def _seal(key: bytes, value: codec.Wire, tag: Tag) -> bytes:
    try:
        return texts.seal(key, value, tag)
    except ValueError as error:
        raise TOO_LONG(str(error)) from None


def _open[W: codec.Wire](key: bytes, ciphertext: bytes, value_type: type[W], tag: Tag) -> W:
    try:
        return texts.unseal(key, ciphertext, value_type, tag)
    except ValueError as error:
        raise TEXT_DIFFERS(str(error)) from None


def account_of(patient_identifiers: Iterable[str]) -> bytes | None:
    """Return the patient's ledger id if it is among the identifiers that a prescription gives, or else None."""
    return next(
        (bytes.fromhex(match[1]) for match in map(_ACCOUNT.fullmatch, patient_identifiers) if match), None
    )


def with_account(prescription: Prescription, account: bytes | None) -> Prescription:
    """Name the patient's account in a prescription, so that the patient's erasure reaches every institution's copy.

    `withAccount` in `portal/account-link.ts` does the same in the browser.
    """
    if account is None or account_of(prescription.patient) == account:
        return prescription
    identifiers = (f"{CHART_PREFIX}{account.hex()}", *prescription.patient)
    return msgspec.structs.replace(prescription, patient=identifiers[:NAMES_MAX])


def as_ordered(prescription: Prescription) -> Prescription:
    """Remove what `with_account` has added, so that an order is recognised whether or not a chart was chosen for it."""
    identifiers = tuple(name for name in prescription.patient if not name.startswith(CHART_PREFIX))
    return msgspec.structs.replace(prescription, patient=identifiers)
