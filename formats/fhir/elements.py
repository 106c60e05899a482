"""The members of a FHIR resource as numbers, days and names, however a system writes them.

Numbers may be text, dates of any precision, one thing may stand without its list. What cannot be understood is refused
by its name, and never guessed: `MedicationRequest.dispenseRequest.quantity.value`.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Iterable, Iterator
from datetime import date, tzinfo
from decimal import Decimal
from typing import Any, Final

from consilium.formats import dates
from consilium.formats.fhir.primitives import REASON
from consilium.ledger.errors import Refusal

WORD_CHARS_MAX: Final = 200
NAMES_MAX: Final = 32
WHOLE_MAX: Final = 100_000
YEARS: Final = range(1971, 2201)
"""Others are slips of the pen, and no times that clocks here could count."""

_CONTROL: Final = re.compile(r"[\x00-\x08\x0e-\x1f\x7f-\x84\x86-\x9f]")
"""Characters that change how a terminal shows what follows; not those that part words."""
_NUMBER: Final = re.compile(r"\+?([0-9]{1,12})(?:([.,])([0-9]{1,6}))?")
_DAY: Final = re.compile(r"([0-9]{4})(?:-[0-9]{2}(?:-[0-9]{2}(?:[T ](.*))?)?)?")


class Member:
    """A member of a resource, there or not."""

    __slots__ = ("_name", "_parent", "refusal", "value")

    def __init__(self, value: Any, name: str | int, refusal: Refusal, parent: Member | None = None) -> None:
        """The resource itself, which has no parent, is called as its type. `refusal` is what its reader says of a
        member that it cannot use."""
        self.value = value
        self.refusal = refusal
        self._name = name
        self._parent = parent

    @property
    def path(self) -> str:
        """Where it stands, for people: `Claim.item[2].net`."""
        if self._parent is None:
            return str(self._name)
        here = f"[{self._name}]" if isinstance(self._name, int) else f".{self._name}"
        return self._parent.path + here

    def __getitem__(self, name: str) -> Member:
        """A member of this one; of the first, where this is a list. Raises the refusal."""
        value = self.value
        if isinstance(value, list):
            value = value[0] if value else None
        if isinstance(value, dict):
            value = value.get(name)
        elif value is not None:
            raise self.refuse("no object")
        return Member(value, name, self.refusal, self)

    def __bool__(self) -> bool:
        return self.value is not None

    def __iter__(self) -> Iterator[Member]:
        """The items of a list, or the one that stands without it."""
        if isinstance(self.value, list):
            for position, one in enumerate(self.value):
                yield Member(one, position, self.refusal, self)
        elif self.value is not None:
            yield self

    def refuse(self, reason: str) -> Exception:
        """That this member cannot be used, to be raised."""
        return self.refusal(f"{self.path}: {reason}")

    def text(self) -> str:
        """Text in one line, or nothing. Longer text is cut: it is shown, and never compared."""
        return "" if self.value is None else in_a_line(self.value)

    def word(self, known: Collection[str]) -> str:
        """One of some codes, however it is written, or nothing. Raises the refusal."""
        word = unicodedata.normalize("NFKC", self.text()).strip(" .").casefold()
        if word and word not in known:
            raise self.refuse(f"{word[:40]!r} is none of {', '.join(sorted(known))}")
        return word

    def number(self) -> Decimal | None:
        """A number, or text that is one. Raises the refusal."""
        value = self.value
        if value is None:
            return None
        written = _NUMBER.fullmatch(str(value).strip()) if not isinstance(value, bool) else None
        if written is None:
            raise self.refuse(
                f"{str(value)[:40]!r} is no amount: a number of at most 12 digits, 6 behind the point"
            )
        whole, point, rest = written.groups()
        if point == "," and len(rest) == 3:
            raise self.refuse(
                f"{str(value)[:40]!r} may be {whole}{rest} or {whole}.{rest}: write it without a comma"
            )
        return Decimal(f"{whole}.{rest}" if point else whole)

    def whole(self, most: int = WHOLE_MAX) -> int:
        """A number without a fraction, 0 where there is none. Raises the refusal."""
        number = self.number() or Decimal(0)
        if number != int(number) or number > most:
            raise self.refuse(f"{number} is no whole number up to {most}")
        return int(number)

    def truth(self) -> bool | None:
        """Whether it says true or false. Raises the refusal."""
        if self.value is None or isinstance(self.value, bool):
            return self.value
        said = {"true": True, "1": True, "false": False, "0": False}.get(str(self.value).strip().casefold())
        if said is None:
            raise self.refuse("neither true nor false")
        return said

    def day(self, zone: tzinfo | None = None, *, last: bool = False, years: range = YEARS) -> date | None:
        """The day that a date or a time names, where the clocks are `zone`'s, or where it was written; of a month or a
        year the first, or the last. Raises the refusal."""
        if self.value is None:
            return None
        text = str(self.value).strip()
        parts = _DAY.fullmatch(text)
        if parts is None:
            raise self.refuse(f"{text[:40]!r} is no date: write 2026-03-30")
        if int(parts[1]) not in years:
            raise self.refuse(f"{text[:40]!r}: the year must be from {years[0]} to {years[-1]}")
        try:
            if zone is not None and parts[2] and REASON["dateTime"](text) is None:
                return dates.parse_datetime(text).astimezone(zone).date()
            found = dates.parse(text[:10])
            return found.last_day if last else found.start.date()
        except (ValueError, OverflowError) as error:
            raise self.refuse(f"{text[:40]!r}: {error}") from None

    def names(self) -> tuple[str, ...]:
        """What an Identifier, a CodeableConcept, or a list of either is known by: `system|value`. Raises the
        refusal."""
        if self.value is None:
            return ()
        found = []
        for one in _objects(self.value, self):
            coding = one.get("coding")
            for said in (one,) if coding is None else _objects(coding, self):
                name = in_a_line(said.get("value") or "") or in_a_line(said.get("code") or "")
                if name:
                    found.append(f"{in_a_line(said.get('system') or '')}|{name}")
        return bounded(found)

    def codes(self) -> tuple[str, ...]:
        """Return `system|code` for each coding of a CodeableConcept, or `|text` if it has only a text."""
        found = self.names()
        text = "" if found else self["text"].text()
        return (f"|{text}"[:WORD_CHARS_MAX],) if text else found

    def extensions(self, *names: str) -> Iterator[Member]:
        """Yield the extensions whose URL ends with one of the names."""
        if isinstance(self.value, dict) and "extension" not in self.value:
            return  # Most elements have none, and this test is faster than the loop.
        for one in self["extension"]:
            if one["url"].text().rpartition("/")[2] in names:
                yield one


def bounded(names: Iterable[str], names_max: int = NAMES_MAX) -> tuple[str, ...]:
    """Return the first distinct names, without those that are too long."""
    return tuple(dict.fromkeys(one for one in names if len(one) <= WORD_CHARS_MAX))[:names_max]


def in_a_line(value: Any) -> str:
    """Text without what changes how a terminal shows it, up to a limit."""
    text = str(value)
    if not text.isprintable():
        text = _CONTROL.sub("", text)
    return " ".join(text.split())[:WORD_CHARS_MAX]


def _objects(value: Any, member: Member) -> list[dict[str, Any]]:
    """The items of a list, or the one that stands without it."""
    found = value if isinstance(value, list) else [value]
    for one in found:
        if not isinstance(one, dict):
            raise member.refuse("no object")
    return found
