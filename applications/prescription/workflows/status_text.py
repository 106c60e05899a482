"""What is so with a prescription, and what can be done next, in a sentence that people at a counter read."""

from __future__ import annotations

from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from typing import Annotated, Final, Literal

import msgspec

from consilium.appkit import when
from consilium.applications.prescription import contract
from consilium.applications.prescription.client import Found
from consilium.applications.prescription.formats import display
from consilium.applications.prescription.model import amounts, checks
from consilium.applications.prescription.model.document import Note

State = Literal["cancelled", "claimed", "deleted", "filled", "issued", "on_hold", "over", "replaced"]
CHARS_MAX: Final = 400
COUNTED: Final = frozenset({"ampoule", "bottle", "capsule", "dose", "package", "patch", "tablet", "vial"})
"""Units of which there are one or more."""

_NOTHING: Final = Fraction(0)

Word = Annotated[str, msgspec.Meta(max_length=CHARS_MAX)]


class Seen(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A prescription as it was last seen: what lists show, also once the ledger has forgotten it. Ids are hexadecimal.

    What it says is empty where the sealed text was not to be had. `given` and `total` are in `unit`.
    """

    state: State
    clinic: Word
    pharmacy: Word | None = None
    """Who is at work on it."""
    gave_last: Word | None = None
    from_ms: int
    until_ms: int
    """Before which it is given."""
    last_day: Word
    seen_ms: int
    medicine: Word = ""
    request: Word = ""
    """The id of the MedicationRequest."""
    products: tuple[Word, ...] = ()
    patient: Word = ""
    doctor: Word | None = None
    total: Word = ""
    given: Word = ""
    left: Word = ""
    ready: Word = ""
    """Of that, what can be given now."""
    reported: Word = ""
    """What its pharmacy says that it is giving."""
    again_day: Word = ""
    """From which day on there is more, if that has to wait."""
    portion: Word = ""
    """What is given at one time."""
    every_days: int = 0
    unit: Word = ""

    @property
    def is_open(self) -> bool:
        """Whether something can still be given."""
        return self.state in ("claimed", "issued", "on_hold")

    @property
    def was_given(self) -> bool:
        """Whether something was given. Where its text was not to be had, what the ledger counts says it."""
        return self.given not in ("", "0")


def state_of(found: Found, time_ms: int) -> State:
    """What a prescription is at this block time. That its last day is over, the ledger does not write down."""
    slip = found.state
    if slip.state not in ("claimed", "issued"):
        return slip.state
    return "over" if time_ms >= _until_ms(found) else "on_hold" if slip.stopped else slip.state


def _until_ms(found: Found) -> int:
    return found.state.until_ms if found.text is None else found.text.limits.until_ms


def seen(
    found: Found, time_ms: int, before: Seen | None = None, reported: Decimal | Fraction = _NOTHING
) -> Seen:
    """What `client.show` found, at this block time. `before` says what the sealed text said to who is not told any
    more, such as a pharmacy that let go; `reported` is how much is being given."""
    slip, text = found.state, found.text
    until_ms = _until_ms(found)
    about = Seen(
        state=state_of(found, time_ms),
        clinic=slip.clinic.hex(),
        pharmacy=slip.pharmacy.hex() if slip.pharmacy else None,
        gave_last=slip.last.pharmacy.hex() if slip.last else None,
        from_ms=slip.from_ms if text is None else text.limits.from_ms,
        until_ms=until_ms,
        last_day=_day(until_ms - 1) if text is None else checks.last_day(text.limits),
        seen_ms=time_ms,
    )
    if text is None:
        return about if before is None else _recalled(about, before, found)
    prescription = text.prescription
    ready, again_day = checks.ready(text.limits, found.note or Note(), time_ms)
    return msgspec.structs.replace(
        about,
        medicine=prescription.medicine,
        request=prescription.request,
        products=prescription.products,
        patient=display.patient_of(prescription),
        doctor=text.doctor.hex(),
        total=amounts.written(text.limits.total),
        given=amounts.written(found.given or Fraction(0)),
        left=amounts.written(found.left or Fraction(0)),
        ready=amounts.written(ready),
        reported=amounts.written(reported) if reported else "",
        again_day=again_day,
        portion=amounts.written(text.limits.portion),
        every_days=text.limits.every_days,
        unit=text.limits.unit,
    )


_SAID: Final = (
    "doctor",
    "every_days",
    "last_day",
    "medicine",
    "patient",
    "portion",
    "products",
    "request",
    "total",
    "unit",
)
"""What does not change."""


def _recalled(about: Seen, before: Seen, found: Found) -> Seen:
    recalled = {name: getattr(before, name) for name in _SAID}
    recalled["until_ms"] = min(about.until_ms, before.until_ms)
    if before.total:
        total, over = Decimal(before.total), found.state.over
        given = amounts.given_of(contract.WHOLE - found.state.left + over, total)
        recalled["given"] = amounts.written(given)
        recalled["left"] = amounts.written(max(Fraction(total) - given, Fraction(0)))
    return msgspec.structs.replace(about, **recalled)


def became(one: Seen) -> str:
    """What became of it, in a few words."""
    given = _given(one)
    match one.state:
        case "filled":
            return given
        case "deleted":
            return f"{given}; the patient deleted it"
        case "cancelled" | "replaced" | "over":
            ended = "its last day is over" if one.state == "over" else one.state
            return f"{ended}; {given}" if one.was_given else f"{ended}, never fetched"
        case "on_hold":
            return f"on hold; {given}" if one.was_given else "on hold"
        case "claimed":
            giving = f", which is giving {amount_of(one.reported, one.unit)}" if one.reported else ""
            return f"at {one.pharmacy}{giving}" + (f"; {given}" if one.was_given else "")
        case _:
            return given if one.was_given else "not fetched"


def told(one: Seen) -> str:
    """What is so, and what can be done next."""
    medicine = one.medicine or "The prescription"
    return f"{medicine}: {became(one)}. {_next(one)}"


def amount_of(number: str, unit: str) -> str:
    """An amount for people: `20 capsules`, `1 capsule`, `150 mL`."""
    if unit in ("", "1"):
        return number
    return f"{number} {unit}s" if unit in COUNTED and number != "1" else f"{number} {unit}"


def _given(one: Seen) -> str:
    if not one.total:
        return "something was given" if one.gave_last else "nothing was given"
    of = one.total if one.given == one.total else f"{one.given} of {one.total}"
    if not one.was_given:
        return "nothing given"
    over = Decimal(one.given) - Decimal(one.total)
    beyond = f", {amounts.written(over)} more than prescribed" if over > 0 else ""
    return f"{amount_of(of, one.unit)} given{beyond}"


def ordered(one: Seen) -> str:
    """How much was prescribed: `60 capsules`, `20 capsules at a time, 80 in all, 28 days apart`."""
    if one.portion == one.total:
        return amount_of(one.total, one.unit)
    apart = f", {one.every_days} days apart" if one.every_days else ""
    return f"{amount_of(one.portion, one.unit)} at a time, {one.total} in all{apart}"


def _next(one: Seen) -> str:
    match one.state:
        case "issued" if one.from_ms > one.seen_ms:
            return f"Any pharmacy can fill it from {when(one.from_ms)} on."
        case "issued":
            return f"Any pharmacy can give {_ready(one)}."
        case "claimed":
            return f"That pharmacy gives {_ready(one)}, or lets go."
        case "on_hold":
            return "Whoever prescribed it lets it go on (`resume`), or cancels it."
        case "replaced":
            return "Ask for the newer slip."
        case "filled" | "deleted":
            return "Nothing is left: whoever needs more asks the doctor."
        case _:
            return "Ask the doctor for another."


def _ready(one: Seen) -> str:
    """What is given next, and when."""
    if one.ready in ("", "0"):
        return f"more from {one.again_day} on" if one.again_day else f"the rest until {one.last_day}"
    now = amount_of(one.ready, one.unit)
    return (
        f"{now} until {one.last_day}"
        if one.ready == one.left
        else f"{now} now, and more until {one.last_day}"
    )


def _day(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()
