"""What a reader holds the sealed text to, and a pharmacy's own dispense: the contract cannot see either.

Callers run these under `reading()`: this side's program refuses because of what the other side sealed. Where the
contract refuses for the same reason, the code is the same; here the limits are exact, there they are rounded.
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
    SUBSTITUTION_FORBIDDEN,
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
from consilium.ledger.api import StateReader

UNSAID: Final = frozenset({"", "1"})
"""Units that say nothing."""


def require_sound(limits: Limits) -> None:
    """That the numbers do not contradict each other. Raises Refused `prescription.bad_limits`,
    `prescription.no_amount`."""
    require_amount(limits.total)
    require_amount(limits.portion)
    if limits.portion > limits.total:
        raise contract.BAD_LIMITS(f"{written(limits.portion)} at a time, and {written(limits.total)} in all")
    if limits.from_ms >= limits.until_ms:
        raise contract.BAD_LIMITS(f"it ends {_day(limits.until_ms, limits)}, before it begins")
    if limits.portion * limits.fills < limits.total:
        raise contract.BAD_LIMITS(
            f"{limits.fills} times {written(limits.portion)} is less than {written(limits.total)}"
        )


def require_text(state: StateReader, *, text: Text, key: bytes, clinic: bytes, chain_id: bytes) -> None:
    """That a doctor signed it for this slip who worked at the institution that issued it, and might prescribe.

    What counts is the moment of signing: who leaves an institution has prescribed before. An issuer who takes an
    accreditation back with an end in the past ends the prescriptions signed after that too.
    """
    if (text.key, text.clinic) != (key, clinic):
        raise TEXT_DIFFERS("it belongs to another slip")
    if not is_signed(text, chain_id):
        raise NOT_SIGNED("the signature is wrong")
    doctor = identity.IDENTITIES.get(state, text.doctor)
    if doctor is None or doctor.kind != identity.PRACTITIONER or doctor.sponsor != text.clinic:
        raise NOT_SIGNED(text.doctor.hex())
    if not _spoke_for(state, text.doctor_key, text.doctor, text.signed_ms):
        raise NOT_SIGNED("the key was not the doctor's, or not any more")
    if not contract.accredited(state, text.doctor, "prescribe", text.signed_ms):
        raise contract.NOT_ACCREDITED(f"to prescribe: {text.doctor.hex()}")
    require_sound(text.limits)


def signed_alone(state: StateReader, *, note: Note, key: bytes, chain_id: bytes) -> Note:
    """The entries that their pharmacies signed for the slip with this key. Whoever holds a slip can seal others, too;
    how much was given, the ledger knows."""
    resources = (*note.resources, *[()] * len(note.entries))
    kept = [
        (entry, papers)
        for entry, papers in zip(note.entries, resources, strict=False)
        if (not entry.amount or is_amount(entry.amount))
        and is_noted(entry, chain_id, key)
        and _spoke_for(state, entry.pharmacy_key, entry.pharmacy, entry.time_ms)
    ]
    return Note(tuple(entry for entry, _ in kept), tuple(papers for _, papers in kept))


def who_has(state: StateReader, key: bytes) -> bytes | None:
    """Whose key it is or was; None where the ledger does not know it."""
    known = identity.KEYS.get(state, key)
    return None if known is None else known.identity


def _spoke_for(state: StateReader, key: bytes, who: bytes, time_ms: int) -> bool:
    """Whether a key was somebody's at that time."""
    own = identity.KEYS.get(state, key)
    if own is None or own.identity != who:
        return False
    return all(end is None or time_ms < end for end in (own.revoked_ms, own.not_after))


def require_time(limits: Limits, note: Note, time_ms: int) -> None:
    """That something can be given now. Raises Refused `prescription.before_its_time`, `prescription.past_its_end`,
    `prescription.rest_too_late`."""
    if time_ms < limits.from_ms:
        raise contract.BEFORE_ITS_TIME(f"it begins on {_day(limits.from_ms, limits)}")
    if time_ms >= limits.until_ms:
        raise contract.PAST_ITS_END(f"its last day was {_day(limits.until_ms - 1, limits)}{_by(limits)}")
    if limits.rest_until_ms is not None and time_ms >= limits.rest_until_ms and note.given() > 0:
        raise REST_TOO_LATE(f"the last day for it was {_day(limits.rest_until_ms - 1, limits)}{_by(limits)}")


def require_transfers(limits: Limits, count: int) -> None:
    """That it may go from one pharmacy to another so often. Raises Refused `prescription.too_often`."""
    if count > limits.transfers:
        raise contract.TOO_OFTEN(f"{limits.transfers} transfers are allowed{_by(limits)}")


def require_dispenses(text: Text, note: Note, dispenses: Sequence[Dispense]) -> None:
    """That they are for this patient, of a product that is allowed, and were not booked before. Raises Refused
    `prescription.other_patient`, `prescription.substitution_forbidden`, `prescription.given_already`."""
    known, prescription = note.dispenses(), text.prescription
    for dispense in dispenses:
        if dispense.id in known:
            raise GIVEN_ALREADY(f"{dispense.id} was booked before")
        known.add(dispense.id)
        if is_same(prescription.patient, dispense.patient) is False:
            raise OTHER_PATIENT(f"{dispense.id} is for another patient")
        if not text.limits.may_substitute and is_same(prescription.products, dispense.products) is False:
            raise SUBSTITUTION_FORBIDDEN(f"{', '.join(dispense.products)} instead of {prescription.medicine}")


def amount_of(
    text: Text, note: Note, dispenses: Sequence[Dispense], time_ms: int, *, is_emergency: bool = False
) -> Decimal:
    """How much the dispenses give together; where one does not say it in a unit that counts, all that may be given now.

    Raises Refused `prescription.other_unit`, `prescription.no_amount`, and, but for an emergency,
    `prescription.too_early`.
    """
    for dispense in dispenses:
        require_unit(text.limits, dispense.unit)
    amounts = [dispense.amount for dispense in dispenses if dispense.amount is not None]
    if len(amounts) == len(dispenses):
        return require_amount(sum(amounts, Decimal(0)))
    amount, again_day = ready(text.limits, note, time_ms)
    if amount <= 0 and again_day and not is_emergency:
        raise contract.TOO_EARLY(f"again on {again_day}")
    if amount <= 0:
        raise NO_AMOUNT("nothing is left to give now")
    return amount


def ready(limits: Limits, note: Note, time_ms: int) -> tuple[Decimal, str]:
    """How much may be given now, and from which day on more may, if it must wait."""
    begun, again_ms = _portion(limits, note.entries)
    waits = time_ms < again_ms
    amount = min(begun if waits else limits.portion, limits.total - note.given())
    return max(amount, Decimal(0)), _day(again_ms, limits) if waits else ""


def last_day(limits: Limits) -> str:
    """On which something is given, in the country's time."""
    return _day(limits.until_ms - 1, limits)


def require_unit(limits: Limits, unit: str) -> None:
    """Raises Refused `prescription.other_unit`."""
    one, other = _plain(limits.unit), _plain(unit)
    if one != other and not {one, other} & UNSAID:
        raise OTHER_UNIT(f"{unit} instead of {limits.unit}")


def require_amount_left(limits: Limits, note: Note, amount: Decimal, time_ms: int) -> None:
    """That so much may be given now. Raises Refused `prescription.more_than_prescribed`, `prescription.too_early`,
    `prescription.no_amount`."""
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
        raise contract.TOO_EARLY(f"again on {_day(again_ms, limits)}{until}")


def is_same(ones: Sequence[str], others: Sequence[str]) -> bool | None:
    """Whether two lists of names mean the same; None where they have no system in common, so that nobody can say."""
    if set(ones) & set(others):
        return True
    systems = {one.partition("|")[0] for one in ones if "|" in one}
    return False if any(other.partition("|")[0] in systems for other in others if "|" in other) else None


def _portion(limits: Limits, entries: Sequence[Entry]) -> tuple[Decimal, int]:
    """What is left of the portion that was begun last, and when the next may begin: as the contract counts, exactly."""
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
    """The beginning of the day on which the next portion may be given."""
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
    except (ZoneInfoNotFoundError, ValueError):  # a computer may lack the table of zones
        zone = UTC
    return datetime.fromtimestamp(time_ms / 1000, zone)


def _by(limits: Limits) -> str:
    return f" ({'; '.join(limits.rules)})" if limits.rules else ""


def _plain(unit: str) -> str:
    """`{tablet}`, `Tablets` and `tablet(s)` are one."""
    return unit.strip("{} ").casefold().removesuffix("(s)").removesuffix("s")
