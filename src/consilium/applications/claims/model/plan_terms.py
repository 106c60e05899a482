"""Benefit plans: a JSON format that people can write and review, and that every party interprets identically.

A plan is immutable, and a newer version supersedes it from a given date. A service is therefore always adjudicated
under the version that applied on its date. If several entries match a service, the most specific one wins
regardless of order, so adding an entry does not shadow the others.

Mistakes are rejected with their line number, because a plan that covers less than its author intended costs
patients money.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import date
from decimal import Decimal
from difflib import get_close_matches
from functools import cached_property
from typing import Annotated, Any, Final

import msgspec

from consilium.applications.claims.errors import BAD_PLAN
from consilium.applications.claims.model.documents import Names, Word, spellings
from consilium.applications.claims.model.json_positions import lines_of
from consilium.contracts.api import DOCUMENT_BYTES_MAX
from consilium.formats import money, read_json
from consilium.ledger.api import Refused, codec

FORM: Final = 1
"""The latest plan format version that this release can read."""
SERVICES_MAX: Final = 10_000
CODES_MAX: Final = 10_000
DEPTH_MAX: Final = 8
VALUES_MAX: Final = 500_000

Sum = Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
"""An amount in minor units. The plan file writes it as `120.50`."""
Count = Annotated[int, msgspec.Meta(ge=1, le=100_000)]
Title = Annotated[str, msgspec.Meta(min_length=1, max_length=200)]
Fact = Annotated[str, msgspec.Meta(max_length=64, pattern=r"^[a-z][a-z0-9_]*\.[a-z][a-z0-9_]*\Z")]


class Period(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A length of time after a date. The last day is included."""

    months: Annotated[int, msgspec.Meta(ge=0, le=120)] = 0
    days: Annotated[int, msgspec.Meta(ge=0, le=3_660)] = 0


class Service(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A plan entry: a group of services and the benefit rules for them."""

    title: Title
    """The name that patients see, such as `Visits to a doctor`."""
    pays_percent: Annotated[int, msgspec.Meta(ge=0, le=100)]
    """The percentage that the payer pays after the deductible and copay. 0 means not covered."""
    codes: Annotated[tuple[Word, ...], msgspec.Meta(max_length=CODES_MAX)] = ()
    """Patterns of the form `system|code`, `system|prefix*` or `system|*`.

    If empty, the entry covers all other services.
    """
    price_per_unit: Sum | None = None
    """The maximum allowed amount for one unit."""
    copay_per_unit: Sum = 0
    copay_per_line: Sum = 0
    """The fixed amount that the patient pays first, either for each unit or once for each claim line."""
    units_a_year: Count | None = None
    once_in_days: Count | None = None
    """The minimum number of days between two of these services."""
    authorisation: bool = False
    """Whether prior authorisation is required."""
    evidence: Annotated[tuple[Fact, ...], msgspec.Meta(max_length=16)] = ()
    """The kinds of attestation, one of which must show that the service was given."""
    before_deductible: bool = False
    """Whether the service is exempt from the deductible."""


class Plan(
    msgspec.Struct,
    frozen=True,
    forbid_unknown_fields=True,
    kw_only=True,
    dict=True,
    rename={"from_day": "from"},
):
    """One version of a benefit plan."""

    form: Annotated[int, msgspec.Meta(ge=1)]
    name: Title
    version: Annotated[int, msgspec.Meta(ge=1, le=2**31)]
    from_day: date
    """The first date of service to which this version applies."""
    currency: Annotated[str, msgspec.Meta(pattern=r"^[A-Z]{3}\Z")]
    services: Annotated[tuple[Service, ...], msgspec.Meta(min_length=1, max_length=SERVICES_MAX)]
    deductible: Sum = 0
    """The amount that a patient pays each year before the payer pays anything."""
    patient_pays_at_most: Sum | None = None
    """The yearly out-of-pocket maximum for covered services."""
    year_begins: Annotated[str, msgspec.Meta(pattern=r"^(0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])\Z")] = "01-01"
    bill_within: Period = Period(months=12)
    """The filing deadline, counted from the date of service."""

    def entry_for(self, service: Names) -> int | None:
        """Return the index of the most specific entry that matches the service's codes, or None.

        The first wins a tie.
        """
        service = spellings(service)
        exact = [self._codes[name] for name in service if name in self._codes]
        if exact:
            return min(exact)
        begun = [
            self._beginnings[name[:end]]
            for name in service
            for end in range(len(name) + 1)
            if name[:end] in self._beginnings
        ]
        return min(begun)[1] if begun else self._others

    def year_of(self, day: date) -> int:
        """Return the plan year that contains a date."""
        return day.year if f"{day:%m-%d}" >= self.year_begins else day.year - 1

    @cached_property
    def _codes(self) -> dict[str, int]:
        entries = reversed(list(enumerate(self.services)))
        return {
            code: place
            for place, one in entries
            for name in one.codes
            for code in spellings((name,))
            if code.endswith("*") == name.endswith("*")
        }

    @cached_property
    def _beginnings(self) -> dict[str, tuple[int, int]]:
        """Map each code prefix to its negated length and its entry, so that `min` picks the longest prefix."""
        begun = {code[:-1]: place for code, place in self._codes.items() if code.endswith("*")}
        return {name: (-len(name.rpartition("|")[2]), place) for name, place in begun.items()}

    @cached_property
    def _others(self) -> int | None:
        return next((place for place, one in enumerate(self.services) if not one.codes), None)


def version_for(plans: Sequence[Plan], day: date) -> Plan | None:
    """Return the plan version that applies to a service on this date, or None."""
    begun = [one for one in plans if one.from_day <= day]
    return max(begun, key=lambda one: (one.from_day, one.version), default=None)


# --- reading --------------------------------------------------------------------------------------------------------

_SUM: Final = "an amount such as 120.50"
_COUNT: Final = "a whole number of at least 1"
_TRUTH: Final = "true or false"
_WRITE: Final = {
    "": 'a plan: {"form": 1, "name": …}',
    "authorisation": _TRUTH,
    "before_deductible": _TRUTH,
    "bill_within": 'a time such as {"months": 12} or {"days": 90}',
    "codes": 'a list such as ["system|code", "system|beginning*", "system|*"]',
    "copay_per_line": _SUM,
    "copay_per_unit": _SUM,
    "currency": "three capital letters such as USD",
    "days": "a whole number up to 3660",
    "deductible": _SUM,
    "evidence": 'a list of attestation kinds such as ["claims.confirmed"]',
    "form": f"{FORM}",
    "from": "a day such as 2026-01-01",
    "months": "a whole number up to 120",
    "name": "the plan's name, up to 200 characters",
    "once_in_days": _COUNT,
    "patient_pays_at_most": _SUM,
    "pays_percent": "a whole number from 0 to 100",
    "price_per_unit": _SUM,
    "services": 'a list of {"title": …, "codes": […], "pays_percent": …}',
    "title": "the name that patients see, up to 200 characters",
    "units_a_year": _COUNT,
    "version": _COUNT,
    "year_begins": "a month and a day such as 07-01, up to 28",
}
"""The expected value for each key of a plan, for error messages."""
_SUMS: Final = frozenset(word for word, write in _WRITE.items() if write is _SUM)
_COVERS: Final = (
    "price_per_unit",
    "copay_per_line",
    "copay_per_unit",
    "units_a_year",
    "once_in_days",
    "authorisation",
    "evidence",
    "before_deductible",
)
"""The keys that make sense only for covered services."""
_FAULT: Final = re.compile(
    r"(?:Object missing required field `(?P<missing>\w+)`)?.*?(?: - at `\$(?P<place>.*)`)?"
)


def read(raw: bytes) -> Plan:
    """Parse and validate a plan file. Raises Refused `claims.bad_plan` with the line number and the expected value."""
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise BAD_PLAN(f"{len(raw)} bytes; the limit is {DOCUMENT_BYTES_MAX}")
    try:
        value = read_json(raw, DEPTH_MAX, VALUES_MAX)
    except Refused as refusal:
        raise BAD_PLAN(refusal.words) from None
    return _File(raw.decode("utf-8-sig"), value).plan()


class _File:
    """A plan file that maps JSON paths, such as `.services[2].codes`, to line numbers for errors."""

    def __init__(self, text: str, value: Any) -> None:
        self._text = text
        self._value = value

    def plan(self) -> Plan:
        value = self._value
        if isinstance(value, dict) and isinstance(value.get("form"), int) and value["form"] > FORM:
            raise self.refuse(".form", f"this release reads only form {FORM}: upgrade it")
        digits = money.digits_of(str(value.get("currency"))) if isinstance(value, dict) else 0
        try:
            plan = msgspec.convert(self._known(value, Plan, "", digits), Plan)
        except msgspec.ValidationError as error:
            raise self._explained(str(error)) from None
        self._require_sense(plan)
        return plan

    def refuse(self, place: str, reason: str) -> Exception:
        """Return the error for an invalid value at a path, for the caller to raise."""
        return BAD_PLAN(f"line {self._line(place)}{place and ', '}{place.removeprefix('.')}: {reason}")

    def _known(self, value: Any, kind: type[msgspec.Struct], place: str, digits: int) -> Any:
        """Check that an object has only known keys, and convert its amounts to minor units."""
        if not isinstance(value, dict):
            return value
        words = [one.encode_name for one in msgspec.structs.fields(kind)]
        read: dict[str, Any] = {}
        for word, one in value.items():
            here = f"{place}.{word}"
            if word not in words:
                near = get_close_matches(word, words, 1)
                instead = (
                    f"did you mean {near[0]}?" if near else f"the known keys are {', '.join(sorted(words))}"
                )
                raise self.refuse(here, f"unknown key; {instead}")
            if word in _SUMS:
                read[word] = self._sum(one, here, digits)
            elif word == "services" and isinstance(one, list):
                inner = enumerate(one)
                read[word] = [self._known(item, Service, f"{here}[{at}]", digits) for at, item in inner]
            else:
                read[word] = self._known(one, Period, here, digits) if word == "bill_within" else one
        return read

    def _sum(self, value: Any, place: str, digits: int) -> int:
        try:
            units = money.minor_units(value if isinstance(value, Decimal) else str(value), digits)
        except Refused as refusal:
            such = money.written(12_050, digits)
            raise self.refuse(place, f"{refusal.words}; write an amount such as {such}") from None
        if units < 0:
            raise self.refuse(place, "the amount is negative; write zero or more")
        return units

    def _explained(self, fault: str) -> Exception:
        """Translate a msgspec validation error into a message for the plan's author."""
        found = _FAULT.fullmatch(fault)
        place, missing = (found["place"] or "", found["missing"]) if found else ("", None)
        if missing:
            return self.refuse(place, f"{missing} is missing; write {_WRITE[missing]}")
        word = re.sub(r"\[\d+\]\Z", "", place).rpartition(".")[2]
        return self.refuse(place, f"write {_WRITE[word]}")

    def _require_sense(self, plan: Plan) -> None:
        """Raise Refused `claims.bad_plan` if the plan contradicts itself."""
        if plan.patient_pays_at_most is not None and plan.patient_pays_at_most < plan.deductible:
            raise self.refuse(".patient_pays_at_most", "less than the deductible; lower that, or raise this")
        if plan.bill_within == Period():
            raise self.refuse(".bill_within", f"the period is zero; write {_WRITE['bill_within']}")
        seen: dict[str, str] = {}
        for number, one in enumerate(plan.services):
            place = f".services[{number}]"
            self._require_entry(one, place)
            for at, code in enumerate(one.codes):
                here = f"{place}.codes[{at}]"
                if "|" not in code[:-1] or "*" in code[:-1]:
                    raise self.refuse(here, "write system|code, system|beginning* or system|*")
                self._require_new(code, here, seen)
            if not one.codes:
                self._require_new("", place, seen)

    def _require_new(self, code: str, place: str, seen: dict[str, str]) -> None:
        if code in seen:
            about = "this code" if code else "all services that no other entry names"
            raise self.refuse(
                place, f"line {self._line(seen[code])} already covers {about}; keep one of the two"
            )
        seen[code] = place

    def _require_entry(self, one: Service, place: str) -> None:
        more = [word for word in _COVERS if getattr(one, word) not in (None, 0, ())]
        if not one.pays_percent and more:
            raise self.refuse(f"{place}.{more[0]}", "pays_percent is 0: raise that, or leave this out")
        if one.copay_per_line and one.copay_per_unit:
            raise self.refuse(f"{place}.copay_per_line", "there is copay_per_unit too; keep one of the two")
        if one.price_per_unit is not None and one.price_per_unit <= one.copay_per_unit:
            raise self.refuse(
                f"{place}.price_per_unit",
                "nothing is left for the payer; raise it, or write pays_percent 0 alone",
            )

    def _line(self, place: str) -> int:
        """Return the one-based line number of a path."""
        return self._lines.get(place.removeprefix("."), 1)

    @cached_property
    def _lines(self) -> dict[str, int]:
        return lines_of(self._text)
