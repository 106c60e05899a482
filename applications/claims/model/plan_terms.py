"""What a payer covers, as a file that a person writes and reviews, and everybody reads alike.

A plan is never changed: a newer version takes its place from a day on. So a service is judged by the version that held
on its day, by whoever asks and whenever. Of several entries that are about a service, the most exact one counts, and
not the first: an entry that is added takes nothing from the others.

What cannot be meant is refused with its line: a plan that says less than its author believes costs patients money.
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
from consilium.applications.claims.model.documents import Names, Word
from consilium.applications.claims.model.json_positions import lines_of
from consilium.contracts.api import DOCUMENT_BYTES_MAX
from consilium.formats import money, read_json
from consilium.ledger.api import Refused, codec

FORM: Final = 1
"""The newest form of such a file that this program reads."""
SERVICES_MAX: Final = 10_000
CODES_MAX: Final = 10_000
DEPTH_MAX: Final = 8
VALUES_MAX: Final = 500_000

Sum = Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
"""In minor units; people write `120.50`."""
Count = Annotated[int, msgspec.Meta(ge=1, le=100_000)]
Title = Annotated[str, msgspec.Meta(min_length=1, max_length=200)]
Fact = Annotated[str, msgspec.Meta(max_length=64, pattern=r"^[a-z][a-z0-9_]*\.[a-z][a-z0-9_]*\Z")]


class Period(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """So long after a day. The last day belongs to it."""

    months: Annotated[int, msgspec.Meta(ge=0, le=120)] = 0
    days: Annotated[int, msgspec.Meta(ge=0, le=3_660)] = 0


class Service(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Some services, and what holds for them."""

    title: Title
    """For patients: `Visits to a doctor`."""
    pays_percent: Annotated[int, msgspec.Meta(ge=0, le=100)]
    """What the payer pays of what is left after deductible and copay. 0: it does not cover them."""
    codes: Annotated[tuple[Word, ...], msgspec.Meta(max_length=CODES_MAX)] = ()
    """`system|code`, `system|beginning*` or `system|*`. None: all services that no other entry is about."""
    price_per_unit: Sum | None = None
    """The most that one unit may cost."""
    copay_per_unit: Sum = 0
    copay_per_line: Sum = 0
    """What the patient pays first, for each unit, or once for a line of a claim."""
    units_a_year: Count | None = None
    once_in_days: Count | None = None
    """Two of these services are so many days apart at least."""
    authorisation: bool = False
    """Whether the payer has to agree before."""
    evidence: Annotated[tuple[Fact, ...], msgspec.Meta(max_length=16)] = ()
    """Kinds of facts, of which one must show that the service was given."""
    before_deductible: bool = False
    """Whether the payer pays although the deductible is not used up."""


class Plan(
    msgspec.Struct,
    frozen=True,
    forbid_unknown_fields=True,
    kw_only=True,
    dict=True,
    rename={"from_day": "from"},
):
    """A version of a plan."""

    form: Annotated[int, msgspec.Meta(ge=1)]
    name: Title
    version: Annotated[int, msgspec.Meta(ge=1, le=2**31)]
    from_day: date
    """Of services; those before it are judged by an earlier version."""
    currency: Annotated[str, msgspec.Meta(pattern=r"^[A-Z]{3}\Z")]
    services: Annotated[tuple[Service, ...], msgspec.Meta(min_length=1, max_length=SERVICES_MAX)]
    deductible: Sum = 0
    """What a patient pays in a year before the payer pays anything."""
    patient_pays_at_most: Sum | None = None
    """In a year, for what the plan covers."""
    year_begins: Annotated[str, msgspec.Meta(pattern=r"^(0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])\Z")] = "01-01"
    bill_within: Period = Period(months=12)
    """Until when after a service the provider can send the claim."""

    def entry_for(self, service: Names) -> int | None:
        """Which entry of `services` holds for one that has these names: the most exact, and of equals the first. None
        where the plan does not speak of it."""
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
        """The year to which the plan counts a day."""
        return day.year if f"{day:%m-%d}" >= self.year_begins else day.year - 1

    @cached_property
    def _codes(self) -> dict[str, int]:
        return {code: place for place, one in enumerate(self.services) for code in one.codes}

    @cached_property
    def _beginnings(self) -> dict[str, tuple[int, int]]:
        """By how codes begin: by how much less than nothing they are exact, and the entry."""
        begun = {code[:-1]: place for code, place in self._codes.items() if code.endswith("*")}
        return {name: (-len(name.rpartition("|")[2]), place) for name, place in begun.items()}

    @cached_property
    def _others(self) -> int | None:
        return next((place for place, one in enumerate(self.services) if not one.codes), None)


def version_for(plans: Sequence[Plan], day: date) -> Plan | None:
    """Of the versions of a plan the one that holds for a service on this day."""
    begun = [one for one in plans if one.from_day <= day]
    return max(begun, key=lambda one: (one.from_day, one.version), default=None)


# --- reading --------------------------------------------------------------------------------------------------------

_SUM: Final = "a sum such as 120.50"
_COUNT: Final = "a whole number from 1 on"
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
    "evidence": 'a list of kinds of facts such as ["claims.confirmed"]',
    "form": f"{FORM}",
    "from": "a day such as 2026-01-01",
    "months": "a whole number up to 120",
    "name": "what the plan is called, up to 200 characters",
    "once_in_days": _COUNT,
    "patient_pays_at_most": _SUM,
    "pays_percent": "a whole number from 0 to 100",
    "price_per_unit": _SUM,
    "services": 'a list of {"title": …, "codes": […], "pays_percent": …}',
    "title": "what patients call these services, up to 200 characters",
    "units_a_year": _COUNT,
    "version": _COUNT,
    "year_begins": "a month and a day such as 07-01, up to 28",
}
"""Each word of a plan, and what to write behind it."""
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
"""What is said of services that the payer pays for."""
_FAULT: Final = re.compile(
    r"(?:Object missing required field `(?P<missing>\w+)`)?.*?(?: - at `\$(?P<place>.*)`)?"
)


def read(raw: bytes) -> Plan:
    """Raises Refused `claims.bad_plan`, with the line, and what to write there."""
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise BAD_PLAN(f"{len(raw)} bytes; the limit is {DOCUMENT_BYTES_MAX}")
    try:
        value = read_json(raw, DEPTH_MAX, VALUES_MAX)
    except Refused as refusal:
        raise BAD_PLAN(refusal.words) from None
    return _File(raw.decode("utf-8-sig"), value).plan()


class _File:
    """A file, and where things stand in it. A place is written `.services[2].codes`."""

    def __init__(self, text: str, value: Any) -> None:
        self._text = text
        self._value = value

    def plan(self) -> Plan:
        value = self._value
        if isinstance(value, dict) and isinstance(value.get("form"), int) and value["form"] > FORM:
            raise self.refuse(".form", f"this program reads form {FORM}: update it")
        digits = money.digits_of(str(value.get("currency"))) if isinstance(value, dict) else 0
        try:
            plan = msgspec.convert(self._known(value, Plan, "", digits), Plan)
        except msgspec.ValidationError as error:
            raise self._explained(str(error)) from None
        self._require_sense(plan)
        return plan

    def refuse(self, place: str, reason: str) -> Exception:
        """That what stands at a place cannot be meant, to be raised."""
        return BAD_PLAN(f"line {self._line(place)}{place and ', '}{place.removeprefix('.')}: {reason}")

    def _known(self, value: Any, kind: type[msgspec.Struct], place: str, digits: int) -> Any:
        """An object whose words are all known, with its sums in minor units."""
        if not isinstance(value, dict):
            return value
        words = [one.encode_name for one in msgspec.structs.fields(kind)]
        read: dict[str, Any] = {}
        for word, one in value.items():
            here = f"{place}.{word}"
            if word not in words:
                near = get_close_matches(word, words, 1)
                instead = f"did you mean {near[0]}?" if near else f"known are {', '.join(sorted(words))}"
                raise self.refuse(here, f"no such word; {instead}")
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
            raise self.refuse(place, f"{refusal.words}; write a sum such as {such}") from None
        if units < 0:
            raise self.refuse(place, "less than nothing; write what is paid")
        return units

    def _explained(self, fault: str) -> Exception:
        """What msgspec found, as its author understands it."""
        found = _FAULT.fullmatch(fault)
        place, missing = (found["place"] or "", found["missing"]) if found else ("", None)
        if missing:
            return self.refuse(place, f"{missing} is missing; write {_WRITE[missing]}")
        word = re.sub(r"\[\d+\]\Z", "", place).rpartition(".")[2]
        return self.refuse(place, f"write {_WRITE[word]}")

    def _require_sense(self, plan: Plan) -> None:
        """Raises Refused `claims.bad_plan` for a contradiction."""
        if plan.patient_pays_at_most is not None and plan.patient_pays_at_most < plan.deductible:
            raise self.refuse(".patient_pays_at_most", "less than the deductible; lower that, or raise this")
        if plan.bill_within == Period():
            raise self.refuse(".bill_within", f"no time at all; write {_WRITE['bill_within']}")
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
                place, f"line {self._line(seen[code])} is about {about} already; keep one of the two"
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
        """The line on which something stands, from 1."""
        return self._lines.get(place.removeprefix("."), 1)

    @cached_property
    def _lines(self) -> dict[str, int]:
        return lines_of(self._text)
