"""Read FHIR elements as numbers, dates and identifiers, tolerating common deviations.

Numbers may be strings, dates may have any precision, and a single item may lack its list. An unreadable value is
never guessed: the error names its path, such as `MedicationRequest.dispenseRequest.quantity.value`.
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
"""The accepted years. Other years are probably typing errors, and are outside the range of the ledger's timestamps."""

_CONTROL: Final = re.compile(r"[\x00-\x08\x0e-\x1f\x7f-\x84\x86-\x9f]")
"""Control characters that can alter terminal output. Whitespace is not included."""
_NUMBER: Final = re.compile(r"\+?([0-9]{1,12})(?:([.,])([0-9]{1,6}))?")
_DAY: Final = re.compile(r"([0-9]{4})(?:-[0-9]{2}(?:-[0-9]{2}(?:[T ](.*))?)?)?")


class Member:
    """An element of a resource, which may be absent.

    Its accessors raise the caller's error if the value is invalid.
    """

    __slots__ = ("_name", "_parent", "refusal", "value")

    def __init__(self, value: Any, name: str | int, refusal: Refusal, parent: Member | None = None) -> None:
        """Wrap a value. For a whole resource, `name` is its type.

        `refusal` builds the exception for an invalid element.
        """
        self.value = value
        self.refusal = refusal
        self._name = name
        self._parent = parent

    @property
    def path(self) -> str:
        """The element's path for messages, such as `Claim.item[2].net`."""
        if self._parent is None:
            return str(self._name)
        segment = f"[{self._name}]" if isinstance(self._name, int) else f".{self._name}"
        return self._parent.path + segment

    def __getitem__(self, name: str) -> Member:
        """Return a child element, from the first item if this is a list. Raises an error if this is not an object."""
        value = self.value
        if isinstance(value, list):
            value = value[0] if value else None
        if isinstance(value, dict):
            value = value.get(name)
        elif value is not None:
            raise self.refuse("expected an object")
        return Member(value, name, self.refusal, self)

    def __bool__(self) -> bool:
        return self.value is not None

    def __iter__(self) -> Iterator[Member]:
        """Yield the items of a list. A single value counts as a list of one."""
        if isinstance(self.value, list):
            for position, element in enumerate(self.value):
                yield Member(element, position, self.refusal, self)
        elif self.value is not None:
            yield self

    def refuse(self, reason: str) -> Exception:
        """Return an exception that reports this element as invalid."""
        return self.refusal(f"{self.path}: {reason}")

    def text(self) -> str:
        """Return the value as one line of text, or an empty string.

        Long text is truncated, so use it only for display.
        """
        return "" if self.value is None else in_a_line(self.value)

    def word(self, known: Collection[str]) -> str:
        """Return one of the `known` codes, ignoring case, or an empty string if absent.

        Any other code raises an error.
        """
        word = unicodedata.normalize("NFKC", self.text()).strip(" .").casefold()
        if word and word not in known:
            raise self.refuse(f"{word[:40]!r} is not one of {', '.join(sorted(filter(None, known)))}")
        return word

    def number(self) -> Decimal | None:
        """Return a number or numeric string as a Decimal, or None if absent. Any other value raises an error."""
        value = self.value
        if value is None:
            return None
        number_match = _NUMBER.fullmatch(str(value).strip()) if not isinstance(value, bool) else None
        if number_match is None:
            raise self.refuse(
                f"{str(value)[:40]!r} is not a valid amount: use at most 12 digits and 6 decimal places"
            )
        integer_digits, separator, fraction_digits = number_match.groups()
        if separator == "," and len(fraction_digits) == 3:
            raise self.refuse(
                f"{str(value)[:40]!r} may be {integer_digits}{fraction_digits} or {integer_digits}.{fraction_digits}: "
                "write it without a comma"
            )
        return Decimal(f"{integer_digits}.{fraction_digits}" if separator else integer_digits)

    def whole(self, most: int = WHOLE_MAX) -> int:
        """Return a whole number up to `most`, or 0 if absent. Any other value raises an error."""
        number = self.number() or Decimal(0)
        if number != int(number) or number > most:
            raise self.refuse(f"{number} is not a whole number up to {most}")
        return int(number)

    def truth(self) -> bool | None:
        """Return the value as a boolean, or None if absent. Any other value raises an error."""
        if self.value is None or isinstance(self.value, bool):
            return self.value
        boolean = {"true": True, "1": True, "false": False, "0": False}.get(
            str(self.value).strip().casefold()
        )
        if boolean is None:
            raise self.refuse("neither true nor false")
        return boolean

    def day(self, zone: tzinfo | None = None, *, last: bool = False, years: range = YEARS) -> date | None:
        """Return the date of a date or dateTime, or None if absent. An invalid date raises an error.

        A time is converted to `zone`, if given. A month or year gives its first day, or its last if `last` is set.
        """
        if self.value is None:
            return None
        text = str(self.value).strip()
        date_match = _DAY.fullmatch(text)
        if date_match is None:
            raise self.refuse(f"{text[:40]!r} is not a date: use the format 2026-03-30")
        if int(date_match[1]) not in years:
            raise self.refuse(f"{text[:40]!r}: the year must be from {years[0]} to {years[-1]}")
        try:
            if zone is not None and date_match[2] and REASON["dateTime"](text) is None:
                return dates.parse_datetime(text).astimezone(zone).date()
            timestamp = dates.parse(text[:10])
            return timestamp.last_day if last else timestamp.start.date()
        except (ValueError, OverflowError) as error:
            raise self.refuse(f"{text[:40]!r}: {error}") from None

    def names(self) -> tuple[str, ...]:
        """Return `system|value` for each Identifier or coding in this element. A malformed element raises an error."""
        if self.value is None:
            return ()
        tokens = []
        for element in _objects(self.value, self):
            codings = element.get("coding")
            for coding_or_identifier in (element,) if codings is None else _objects(codings, self):
                name = in_a_line(coding_or_identifier.get("value") or "") or in_a_line(
                    coding_or_identifier.get("code") or ""
                )
                if name:
                    tokens.append(f"{in_a_line(coding_or_identifier.get('system') or '')}|{name}")
        return bounded(tokens)

    def codes(self) -> tuple[str, ...]:
        """Return `system|code` for each coding of a CodeableConcept, or `|text` if it has only a text."""
        tokens = self.names()
        text = "" if tokens else self["text"].text()
        return (f"|{text}"[:WORD_CHARS_MAX],) if text else tokens

    def extensions(self, *names: str) -> Iterator[Member]:
        """Yield the extensions whose URL ends with one of the names."""
        if isinstance(self.value, dict) and "extension" not in self.value:
            return  # Most elements have none, and this test is faster than the loop.
        for extension in self["extension"]:
            if extension["url"].text().rpartition("/")[2] in names:
                yield extension


def bounded(names: Iterable[str], names_max: int = NAMES_MAX) -> tuple[str, ...]:
    """Return at most `names_max` of the names, in order, without duplicates and without names longer than
    WORD_CHARS_MAX.
    """
    return tuple(dict.fromkeys(name for name in names if len(name) <= WORD_CHARS_MAX))[:names_max]


def in_a_line(value: Any) -> str:
    """Return a value as one truncated line of text without terminal control characters."""
    text = str(value)
    if not text.isprintable():
        text = _CONTROL.sub("", text)
    return " ".join(text.split())[:WORD_CHARS_MAX]


def _objects(value: Any, member: Member) -> list[dict[str, Any]]:
    """Return the objects of a list. A single object counts as a list of one."""
    elements = value if isinstance(value, list) else [value]
    for element in elements:
        if not isinstance(element, dict):
            raise member.refuse("expected an object")
    return elements
