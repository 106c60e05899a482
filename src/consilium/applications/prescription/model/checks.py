"""Client-side checks of the decrypted prescription and of a pharmacy's dispense, which the contract cannot see.

Callers run them inside `reading()`, which attributes an error to the other party's encrypted data. If the contract
has the same check, the error code is the same. The limits here are exact, while the contract's are rounded.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from decimal import Decimal
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from consilium.applications.prescription import contract
from consilium.applications.prescription.errors import (
    GIVEN_ALREADY,
    NO_AMOUNT,
    NOT_SIGNED,
    OTHER_PATIENT,
    OTHER_UNIT,
    REST_TOO_LATE,
    TEXT_DIFFERS,
)
from consilium.applications.prescription.model.amounts import format_quantity, is_amount, require_amount
from consilium.applications.prescription.model.document import (
    Dispense,
    Entry,
    Limits,
    Note,
    Text,
    is_entry_signed,
    is_signed,
)
from consilium.contracts.api import identity
from consilium.formats import terminology
from consilium.ledger.api import StateReader

UNSPECIFIED_UNITS: Final = frozenset({"", "1"})
"""The units that are compatible with any other unit."""


def require_sound(limits: Limits) -> None:
    """Check that the limits are consistent. Raises Refused `prescription.bad_limits`, `prescription.no_amount`."""
    require_amount(limits.total)
    require_amount(limits.portion)
    if limits.portion > limits.total:
        raise contract.BAD_LIMITS(
            f"{format_quantity(limits.portion)} at a time is more than the total of {format_quantity(limits.total)}"
        )
    if limits.from_ms >= limits.until_ms:
        raise contract.BAD_LIMITS(f"the prescription ends {_day(limits.until_ms, limits)}, before it begins")
    if limits.portion * limits.fills < limits.total:
        raise contract.BAD_LIMITS(
            f"{limits.fills} times {format_quantity(limits.portion)} is less than {format_quantity(limits.total)}"
        )


def require_text(state: StateReader, *, text: Text, key: bytes, clinic: bytes, chain_id: bytes) -> None:
    """Check that an accredited doctor of the issuing institution signed the prescription for this slip.

    The time of signing counts, so a prescription stays valid after its doctor leaves. Backdating the end of an
    accreditation invalidates prescriptions that were signed after that time.
    """
    if (text.key, text.clinic) != (key, clinic):
        raise TEXT_DIFFERS("the signed prescription belongs to another slip")
    if not is_signed(text, chain_id):
        raise NOT_SIGNED("the signature is invalid")
    doctor = identity.IDENTITIES.get(state, text.doctor)
    if doctor is None or doctor.kind != identity.PRACTITIONER or doctor.sponsor != text.clinic:
        raise NOT_SIGNED(text.doctor.hex())
    if not _was_valid_key(state, text.doctor_key, text.doctor, text.signed_ms):
        raise NOT_SIGNED("the key did not belong to the doctor at the time of signing")
    if not contract.accredited(state, text.doctor, "prescribe", text.signed_ms):
        raise contract.NOT_ACCREDITED(f"to prescribe: {text.doctor.hex()}")
    require_sound(text.limits)


def require_active_doctor(state: StateReader, *, text: Text) -> None:
    """Check that a new prescription's doctor is not suspended. Their wallet can still sign, but must not prescribe."""
    doctor = identity.IDENTITIES.get(state, text.doctor)
    if doctor is not None and doctor.status != "active":
        raise contract.NOT_ACCREDITED(f"the doctor {text.doctor.hex()} is suspended")


def verified_entries(state: StateReader, *, note: Note, key: bytes, chain_id: bytes) -> Note:
    """Return the dispensing record with only the entries that their pharmacies validly signed for this slip.

    Any holder of the slip could encrypt forged entries. The ledger remains authoritative for the dispensed total.
    """
    resources = (*note.resources, *[()] * len(note.entries))
    valid_entries = [
        (entry, entry_resources)
        for entry, entry_resources in zip(note.entries, resources, strict=False)
        if (not entry.amount or is_amount(entry.amount))
        and is_entry_signed(entry, chain_id, key)
        and _was_valid_key(state, entry.pharmacy_key, entry.pharmacy, entry.time_ms)
    ]
    return Note(
        tuple(entry for entry, _ in valid_entries),
        tuple(entry_resources for _, entry_resources in valid_entries),
    )


def key_owner(state: StateReader, key: bytes) -> bytes | None:
    """Return the current or former owner of a key, or None if the ledger does not know the key."""
    key_entry = identity.KEYS.get(state, key)
    return None if key_entry is None else key_entry.identity


def _was_valid_key(state: StateReader, key: bytes, owner: bytes, time_ms: int) -> bool:
    """Return whether a key was valid for this identity at the given time."""
    key_entry = identity.KEYS.get(state, key)
    if key_entry is None or key_entry.identity != owner:
        return False
    return all(end_ms is None or time_ms < end_ms for end_ms in (key_entry.revoked_ms, key_entry.not_after))


def require_time(limits: Limits, dispensing_note: Note, time_ms: int) -> None:
    """Check that the prescription can be dispensed at this time.

    Raises Refused `prescription.before_its_time`, `prescription.past_its_end`, `prescription.rest_too_late`.
    """
    if time_ms < limits.from_ms:
        raise contract.BEFORE_ITS_TIME(f"the prescription is valid from {_day(limits.from_ms, limits)}")
    if time_ms >= limits.until_ms:
        raise contract.PAST_ITS_END(
            f"its last day was {_day(limits.until_ms - 1, limits)}{_cite_rules(limits)}"
        )
    if limits.rest_until_ms is not None and time_ms >= limits.rest_until_ms and dispensing_note.given() > 0:
        raise REST_TOO_LATE(
            f"the last day for the rest was {_day(limits.rest_until_ms - 1, limits)}{_cite_rules(limits)}"
        )


def require_transfers(limits: Limits, transfer_count: int) -> None:
    """Check that `transfer_count` transfers between pharmacies are allowed. Raises Refused `prescription.too_often`."""
    if transfer_count > limits.transfers:
        raise contract.TOO_OFTEN(f"{limits.transfers} transfers are allowed{_cite_rules(limits)}")


def require_dispenses(prescription_text: Text, dispensing_note: Note, dispenses: Sequence[Dispense]) -> None:
    """Check that the dispenses are new, and that their identifiers do not name another patient.

    Raises Refused `prescription.other_patient`, `prescription.given_already`.
    """
    recorded_ids = dispensing_note.dispenses()
    for dispense in dispenses:
        if dispense.id in recorded_ids:
            raise GIVEN_ALREADY(f"{dispense.id} is already recorded")
        recorded_ids.add(dispense.id)
        if is_same(prescription_text.prescription.patient, dispense.patient) is False:
            raise OTHER_PATIENT(f"{dispense.id} is for another patient")


def amount_of(
    prescription_text: Text,
    dispensing_note: Note,
    dispenses: Sequence[Dispense],
    time_ms: int,
    *,
    is_emergency: bool = False,
) -> Decimal:
    """Return the dispenses' total quantity, or all that is available now if one of them has no quantity.

    Raises Refused `prescription.other_unit`, `prescription.no_amount`, and `prescription.too_early` unless it is an
    emergency.
    """
    for dispense in dispenses:
        require_unit(prescription_text.limits, dispense.unit)
    amounts = [dispense.amount for dispense in dispenses if dispense.amount is not None]
    if len(amounts) == len(dispenses):
        return require_amount(sum(amounts, Decimal(0)))
    amount, next_due_day = available_now(prescription_text.limits, dispensing_note, time_ms)
    if amount <= 0 and next_due_day and not is_emergency:
        raise contract.TOO_EARLY(f"the next fill is due on {next_due_day}")
    if amount <= 0:
        raise NO_AMOUNT("nothing is left to dispense now")
    return amount


def available_now(limits: Limits, dispensing_note: Note, time_ms: int) -> tuple[Decimal, str]:
    """Return the quantity that can be dispensed now, and the date of the next portion if it is not yet due."""
    portion_remainder, next_portion_ms = _portion_state(limits, dispensing_note.entries)
    must_wait = time_ms < next_portion_ms
    amount = min(portion_remainder if must_wait else limits.portion, limits.total - dispensing_note.given())
    return max(amount, Decimal(0)), _day(next_portion_ms, limits) if must_wait else ""


def last_day(limits: Limits) -> str:
    """Return the last day on which the prescription can be dispensed, in its country's time zone."""
    return _day(limits.until_ms - 1, limits)


def require_unit(limits: Limits, unit: str) -> None:
    """Raise Refused `prescription.other_unit` if the unit is incompatible with the prescription's."""
    prescribed_unit, dispensed_unit = _normalise_unit(limits.unit), _normalise_unit(unit)
    if prescribed_unit != dispensed_unit and not {prescribed_unit, dispensed_unit} & UNSPECIFIED_UNITS:
        raise OTHER_UNIT(f"{unit} instead of {limits.unit}")


def require_amount_left(limits: Limits, dispensing_note: Note, amount: Decimal, time_ms: int) -> None:
    """Check that this quantity can be dispensed now.

    Raises Refused `prescription.more_than_prescribed`, `prescription.too_early`, `prescription.no_amount`.
    """
    require_amount(amount)
    remaining_quantity = limits.total - dispensing_note.given()
    if amount > remaining_quantity or amount > limits.portion:
        raise contract.MORE_THAN_PRESCRIBED(
            (
                f"{format_quantity(max(remaining_quantity, Decimal(0)))} {limits.unit} are left, "
                f"{format_quantity(limits.portion)} at a time"
            ).replace("  ", " ")
        )
    portion_remainder, next_portion_ms = _portion_state(limits, dispensing_note.entries)
    if amount > portion_remainder and time_ms < next_portion_ms:
        available_text = (
            f"; until then {format_quantity(portion_remainder)} {limits.unit}".rstrip()
            if portion_remainder
            else ""
        )
        raise contract.TOO_EARLY(f"the next fill is due on {_day(next_portion_ms, limits)}{available_text}")


def is_same(identifiers: Sequence[str], other_identifiers: Sequence[str]) -> bool | None:
    """Return whether two lists of identifiers denote the same entity, or None if they have no system in common."""
    identifiers, other_identifiers = (
        [_normalise_identifier(identifier) for identifier in names]
        for names in (identifiers, other_identifiers)
    )
    if set(identifiers) & set(other_identifiers):
        return True
    systems = {identifier.partition("|")[0] for identifier in identifiers if "|" in identifier}
    return (
        False
        if any(
            other_identifier.partition("|")[0] in systems
            for other_identifier in other_identifiers
            if "|" in other_identifier
        )
        else None
    )


def _normalise_identifier(identifier: str) -> str:
    system, bar, value = identifier.partition("|")
    return f"{terminology.system_name(system)}|{value}" if bar else identifier


def _portion_state(limits: Limits, entries: Sequence[Entry]) -> tuple[Decimal, int]:
    """Return the quantity that is left in the current refill interval, and the time at which the next refill is due.
    The contract computes the same values with rounding.
    """
    portion_remainder, next_portion_ms = Decimal(0), 0
    for entry in entries:
        if entry.act == "reverse":
            portion_remainder = min(portion_remainder + entry.amount, limits.portion)
        elif entry.act == "fill":
            if entry.amount > portion_remainder:
                portion_remainder, next_portion_ms = limits.portion, _next_portion_ms(entry.time_ms, limits)
            portion_remainder -= min(entry.amount, portion_remainder)
    return portion_remainder, next_portion_ms


def _next_portion_ms(time_ms: int, limits: Limits) -> int:
    """Return the start of the day on which the next portion is due."""
    if not limits.every_days:
        return time_ms
    day = _local_time(time_ms, limits).replace(hour=0, minute=0, second=0, microsecond=0)
    return int((day + timedelta(days=limits.every_days)).timestamp() * 1000)


def _day(time_ms: int, limits: Limits) -> str:
    return _local_time(time_ms, limits).date().isoformat()


def _local_time(time_ms: int, limits: Limits) -> datetime:
    zone: tzinfo
    try:
        zone = ZoneInfo(limits.zone)
    except ZoneInfoNotFoundError, ValueError:  # the computer may have no time zone database
        zone = UTC
    return datetime.fromtimestamp(time_ms / 1000, zone)


def _cite_rules(limits: Limits) -> str:
    return f" ({'; '.join(limits.rules)})" if limits.rules else ""


def _normalise_unit(unit: str) -> str:
    """Normalise a unit, so that `{tablet}`, `Tablets` and `tablet(s)` compare equal."""
    return unit.strip("{} ").casefold().removesuffix("(s)").removesuffix("s")
