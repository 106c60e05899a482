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
from consilium.applications.prescription.model.amounts import is_amount, require_amount, written
from consilium.applications.prescription.model.document import (
    Dispense,
    Entry,
    Limits,
    Note,
    Text,
    is_noted,
    is_signed,
)
from consilium.contracts.api import identity
from consilium.formats import terminology
from consilium.ledger.api import StateReader

UNSAID: Final = frozenset({"", "1"})
"""The units that are compatible with any other unit."""


def require_sound(limits: Limits) -> None:
    """Check that the limits are consistent. Raises Refused `prescription.bad_limits`, `prescription.no_amount`."""
    require_amount(limits.total)
    require_amount(limits.portion)
    if limits.portion > limits.total:
        raise contract.BAD_LIMITS(
            f"{written(limits.portion)} at a time is more than the total of {written(limits.total)}"
        )
    if limits.from_ms >= limits.until_ms:
        raise contract.BAD_LIMITS(f"it ends {_day(limits.until_ms, limits)}, before it begins")
    if limits.portion * limits.fills < limits.total:
        raise contract.BAD_LIMITS(
            f"{limits.fills} times {written(limits.portion)} is less than {written(limits.total)}"
        )


def require_text(state: StateReader, *, text: Text, key: bytes, clinic: bytes, chain_id: bytes) -> None:
    """Check that the text was signed for this slip by an accredited doctor of the issuing institution.

    The time of signing counts, so a prescription stays valid after its doctor leaves. Backdating the end of an
    accreditation invalidates prescriptions that were signed after that time.
    """
    if (text.key, text.clinic) != (key, clinic):
        raise TEXT_DIFFERS("it belongs to another slip")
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


def verified_entries(state: StateReader, *, note: Note, key: bytes, chain_id: bytes) -> Note:
    """Return the dispensing record with only the entries that their pharmacies validly signed for this slip.

    Any holder of the slip could encrypt forged entries. The ledger remains authoritative for the dispensed total.
    """
    resources = (*note.resources, *[()] * len(note.entries))
    kept = [
        (entry, papers)
        for entry, papers in zip(note.entries, resources, strict=False)
        if (not entry.amount or is_amount(entry.amount))
        and is_noted(entry, chain_id, key)
        and _was_valid_key(state, entry.pharmacy_key, entry.pharmacy, entry.time_ms)
    ]
    return Note(tuple(entry for entry, _ in kept), tuple(papers for _, papers in kept))


def key_owner(state: StateReader, key: bytes) -> bytes | None:
    """Return the current or former owner of a key, or None if the ledger does not know the key."""
    known = identity.KEYS.get(state, key)
    return None if known is None else known.identity


def _was_valid_key(state: StateReader, key: bytes, who: bytes, time_ms: int) -> bool:
    """Return whether a key was valid for this identity at the given time."""
    own = identity.KEYS.get(state, key)
    if own is None or own.identity != who:
        return False
    return all(end is None or time_ms < end for end in (own.revoked_ms, own.not_after))


def require_time(limits: Limits, note: Note, time_ms: int) -> None:
    """Check that the prescription can be dispensed at this time.

    Raises Refused `prescription.before_its_time`, `prescription.past_its_end`, `prescription.rest_too_late`.
    """
    if time_ms < limits.from_ms:
        raise contract.BEFORE_ITS_TIME(f"it begins on {_day(limits.from_ms, limits)}")
    if time_ms >= limits.until_ms:
        raise contract.PAST_ITS_END(f"its last day was {_day(limits.until_ms - 1, limits)}{_by(limits)}")
    if limits.rest_until_ms is not None and time_ms >= limits.rest_until_ms and note.given() > 0:
        raise REST_TOO_LATE(f"the last day for it was {_day(limits.rest_until_ms - 1, limits)}{_by(limits)}")


def require_transfers(limits: Limits, count: int) -> None:
    """Check that `count` transfers between pharmacies are allowed. Raises Refused `prescription.too_often`."""
    if count > limits.transfers:
        raise contract.TOO_OFTEN(f"{limits.transfers} transfers are allowed{_by(limits)}")


def require_dispenses(text: Text, note: Note, dispenses: Sequence[Dispense]) -> None:
    """Check that the dispenses are new, and that their identifiers do not name another patient.

    Raises Refused `prescription.other_patient`, `prescription.given_already`.
    """
    known = note.dispenses()
    for dispense in dispenses:
        if dispense.id in known:
            raise GIVEN_ALREADY(f"{dispense.id} is already recorded")
        known.add(dispense.id)
        if is_same(text.prescription.patient, dispense.patient) is False:
            raise OTHER_PATIENT(f"{dispense.id} is for another patient")


def amount_of(
    text: Text, note: Note, dispenses: Sequence[Dispense], time_ms: int, *, is_emergency: bool = False
) -> Decimal:
    """Return the dispenses' total quantity, or all that is available now if one of them has no quantity.

    Raises Refused `prescription.other_unit`, `prescription.no_amount`, and `prescription.too_early` unless it is an
    emergency.
    """
    for dispense in dispenses:
        require_unit(text.limits, dispense.unit)
    amounts = [dispense.amount for dispense in dispenses if dispense.amount is not None]
    if len(amounts) == len(dispenses):
        return require_amount(sum(amounts, Decimal(0)))
    amount, again_day = ready(text.limits, note, time_ms)
    if amount <= 0 and again_day and not is_emergency:
        raise contract.TOO_EARLY(f"the next fill is due on {again_day}")
    if amount <= 0:
        raise NO_AMOUNT("nothing is left to dispense now")
    return amount


def ready(limits: Limits, note: Note, time_ms: int) -> tuple[Decimal, str]:
    """Return the quantity that can be dispensed now, and the date of the next portion if it is not yet due."""
    begun, again_ms = _portion(limits, note.entries)
    waits = time_ms < again_ms
    amount = min(begun if waits else limits.portion, limits.total - note.given())
    return max(amount, Decimal(0)), _day(again_ms, limits) if waits else ""


def last_day(limits: Limits) -> str:
    """Return the last day on which the prescription can be dispensed, in its country's time zone."""
    return _day(limits.until_ms - 1, limits)


def require_unit(limits: Limits, unit: str) -> None:
    """Raise Refused `prescription.other_unit` if the unit is incompatible with the prescription's."""
    one, other = _plain(limits.unit), _plain(unit)
    if one != other and not {one, other} & UNSAID:
        raise OTHER_UNIT(f"{unit} instead of {limits.unit}")


def require_amount_left(limits: Limits, note: Note, amount: Decimal, time_ms: int) -> None:
    """Check that this quantity can be dispensed now.

    Raises Refused `prescription.more_than_prescribed`, `prescription.too_early`, `prescription.no_amount`.
    """
    require_amount(amount)
    left = limits.total - note.given()
    if amount > left or amount > limits.portion:
        raise contract.MORE_THAN_PRESCRIBED(
            f"{written(max(left, Decimal(0)))} {limits.unit} are left, {written(limits.portion)} at a time".replace(
                "  ", " "
            )
        )
    ready, again_ms = _portion(limits, note.entries)
    if amount > ready and time_ms < again_ms:
        until = f"; until then {written(ready)} {limits.unit}".rstrip() if ready else ""
        raise contract.TOO_EARLY(f"the next fill is due on {_day(again_ms, limits)}{until}")


def is_same(ones: Sequence[str], others: Sequence[str]) -> bool | None:
    """Return whether two lists of identifiers denote the same entity, or None if they have no system in common."""
    ones, others = ([_plain_identifier(one) for one in names] for names in (ones, others))
    if set(ones) & set(others):
        return True
    systems = {one.partition("|")[0] for one in ones if "|" in one}
    return False if any(other.partition("|")[0] in systems for other in others if "|" in other) else None


def _plain_identifier(name: str) -> str:
    system, bar, value = name.partition("|")
    return f"{terminology.system_name(system)}|{value}" if bar else name


def _portion(limits: Limits, entries: Sequence[Entry]) -> tuple[Decimal, int]:
    """Return the remainder of the current portion and the time of the next, like the contract but without rounding."""
    ready, again_ms = Decimal(0), 0
    for entry in entries:
        if entry.act == "reverse":
            ready = min(ready + entry.amount, limits.portion)
        elif entry.act == "fill":
            if entry.amount > ready:
                ready, again_ms = limits.portion, _days_later(entry.time_ms, limits)
            ready -= min(entry.amount, ready)
    return ready, again_ms


def _days_later(time_ms: int, limits: Limits) -> int:
    """Return the start of the day on which the next portion is due."""
    if not limits.every_days:
        return time_ms
    day = _local(time_ms, limits).replace(hour=0, minute=0, second=0, microsecond=0)
    return int((day + timedelta(days=limits.every_days)).timestamp() * 1000)


def _day(time_ms: int, limits: Limits) -> str:
    return _local(time_ms, limits).date().isoformat()


def _local(time_ms: int, limits: Limits) -> datetime:
    zone: tzinfo
    try:
        zone = ZoneInfo(limits.zone)
    except (ZoneInfoNotFoundError, ValueError):  # the computer may have no time zone database
        zone = UTC
    return datetime.fromtimestamp(time_ms / 1000, zone)


def _by(limits: Limits) -> str:
    return f" ({'; '.join(limits.rules)})" if limits.rules else ""


def _plain(unit: str) -> str:
    """Normalise a unit, so that `{tablet}`, `Tablets` and `tablet(s)` compare equal."""
    return unit.strip("{} ").casefold().removesuffix("(s)").removesuffix("s")
