"""A slow twin of the search: `fhirpathpy` evaluates HL7's own expressions, and what comes is compared in the plainest
way.

It shares no code with the search, and knows no index. Where HL7 leaves something open, the rule stands here in one
line."""

from __future__ import annotations

import json
import re
import unicodedata
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import cache
from pathlib import Path
from typing import Any

import fhirpathpy
from fhirpathpy.models import models

WORDS = json.loads((Path(__file__).parent / "hl7_parameters.json").read_text(encoding="utf-8"))
CONTACTS = ("phone", "fax", "email", "pager", "url", "sms", "other")
PREFIXES = ("eq", "ne", "gt", "lt", "ge", "le", "sa", "eb")
FOREVER = datetime.max.replace(tzinfo=UTC)
NEVER = datetime.min.replace(tzinfo=UTC)
AS = re.compile(r" as (\w+)|\.as\((\w+)\)")
SWAPPED = "http://hl7.org/fhir/SearchParameter/DocumentReference-relationship"
"""HL7 gives its components each other's expression."""


def _resolve(inputs: list[Any]) -> list[Any]:
    """What a reference leads to, as far as `is Patient` asks."""
    found = []
    for one in inputs:
        data = getattr(one, "data", one)
        written = data.get("reference", "")
        kind = written.rpartition("/")[0].rpartition("/")[2] or data.get("type")
        found += [{"resourceType": kind}] if kind else []
    return found


OPTIONS = {"userInvocationTable": {"resolve": {"fn": _resolve, "arity": {0: []}}}}


def _readable(expression: str) -> str:
    """FHIRPath knows `as` for one element alone, and the names of types by their letters; later releases have
    `ofType`."""
    return AS.sub(r".ofType(\1\2)", expression).replace("DateTime", "dateTime")


@cache
def _compiled(expression: str) -> Any:
    return fhirpathpy.compile(_readable(expression), models["r4"], OPTIONS)


def words_of(kind: str, name: str) -> tuple[str, dict[str, Any]]:
    """The address of HL7's definition, and what it says."""
    return next(
        (url, row)
        for url, row in WORDS.items()
        if row["code"] == name and {kind, "Resource"} & set(row["base"])
    )


def elements(resource: dict[str, Any], name: str) -> list[Any]:
    """What HL7's expression finds; of a composite, the elements of each component."""
    url, words = words_of(resource["resourceType"], name)
    if words["type"] != "composite":
        return _evaluated(resource, words["expression"])
    found = []
    expressions = [one["expression"] for one in words["component"]]
    if url == SWAPPED:
        expressions.reverse()
    for base in words["expression"].split(" | "):
        for place in _evaluated(resource, base):
            found.append([_within(place, base, one, resource) for one in expressions])
    return found


def _evaluated(resource: dict[str, Any], expression: str) -> list[Any]:
    return [one for one in _compiled(expression)(resource, {"resource": resource}) if one is not None]


def _within(place: Any, base: str, expression: str, resource: dict[str, Any]) -> list[Any]:
    path = {"base": base, "expression": _readable(expression)}
    return fhirpathpy.evaluate(place, path, {"resource": resource}, models["r4"], OPTIONS)


# --- what an element is to a query ---------------------------------------------------------------------------------


def codes(element: Any) -> Iterator[tuple[str, str]]:
    """System and code; the system is empty where there is none."""
    if isinstance(element, bool):
        yield "", str(element).lower()
    elif not isinstance(element, dict):
        yield "", str(element)
    elif "coding" in element or set(element) <= {"text", "id", "extension"}:
        for coding in element.get("coding", ()):
            yield from codes(coding)
    elif "value" in element:
        system = element.get("system", "")
        yield "" if system in CONTACTS else system, element["value"]
    else:
        yield element.get("system", ""), element.get("code", "")


def period(element: Any) -> tuple[datetime, datetime] | None:
    """From and until; None where an element says no time."""
    if isinstance(element, dict):
        if "repeat" in element or "event" in element:
            events = [period(one) for one in element.get("event", ())]
            if events:
                return min(one[0] for one in events), max(one[1] for one in events)
            return period(element.get("repeat", {}).get("boundsPeriod", {}))
        if not {"start", "end"} & set(element):
            return None
        start, end = element.get("start"), element.get("end")
        return (moment(start)[0] if start else NEVER, moment(end)[1] if end else FOREVER)
    try:
        return moment(str(element))
    except ValueError:
        return None


def moment(text: str) -> tuple[datetime, datetime]:
    """The first instant that a date means, and the first one after it."""
    if len(text) == 4:
        return datetime(int(text), 1, 1, tzinfo=UTC), datetime(int(text) + 1, 1, 1, tzinfo=UTC)
    if len(text) == 7:
        year, month = int(text[:4]), int(text[5:])
        return datetime(year, month, 1, tzinfo=UTC), datetime(
            year + month // 12, month % 12 + 1, 1, tzinfo=UTC
        )
    start = datetime.fromisoformat(text)
    start = start if start.tzinfo else start.replace(tzinfo=UTC)
    if len(text) == 10:
        return start, start + timedelta(days=1)
    digits = len(text.partition(".")[2].rstrip("Z").partition("+")[0].partition("-")[0])
    return start, start + timedelta(microseconds=10 ** (6 - min(digits, 6)))


def strings(element: Any) -> list[str]:
    """All texts below an element that people search: of a name or an address, not when and what for it is used."""
    if isinstance(element, str):
        return [element]
    found = []
    for name, value in element.items():
        if name not in ("use", "type", "period", "extension", "id"):
            found += value if isinstance(value, list) else [value]
    return [one for one in found if isinstance(one, str)]


def plain(text: str) -> str:
    """Without case and accents."""
    apart = unicodedata.normalize("NFD", text.casefold())
    return " ".join("".join(one for one in apart if unicodedata.category(one) != "Mn").split())


def amount(element: Any) -> tuple[Decimal, Decimal, dict[str, Any]] | None:
    """The lowest and the highest value that an element may mean, and its unit."""
    if not isinstance(element, dict):
        return Decimal(str(element)), Decimal(str(element)), {}
    if {"low", "high"} & set(element):
        low, high = element.get("low", {}), element.get("high", {})
        least, most = Decimal(str(low.get("value", "-inf"))), Decimal(str(high.get("value", "inf")))
        return least, most, low or high
    if "value" not in element:
        return None
    value, comparator = Decimal(str(element["value"])), element.get("comparator", "")
    unit = (
        {"system": "urn:iso:std:iso:4217", "code": element["currency"]} if "currency" in element else element
    )
    return (
        Decimal("-inf") if "<" in comparator else value,
        Decimal("inf") if ">" in comparator else value,
        unit,
    )


# --- whether it is meant ---------------------------------------------------------------------------------------------


def meant(kind: str, element: Any, text: str) -> bool:
    """Whether one element has what one value of a query wants. `kind` is the type of the parameter."""
    return _MEANT[kind](element, text)


def _token(element: Any, text: str) -> bool:
    system, bar, code = text.rpartition("|")
    return any(
        (not bar or system == its_system) and (not code or code.casefold() == its_code.casefold())
        for its_system, its_code in codes(element)
    )


def _date(element: Any, text: str) -> bool:
    found = period(element)
    if found is None:
        return False
    prefix, written = (text[:2], text[2:]) if text[:2] in PREFIXES else ("eq", text)
    start, end = moment(written)
    contained = start <= found[0] and found[1] <= end
    after, before = found[1] > end, found[0] < start
    return {
        "eq": contained,
        "ne": not contained,
        "gt": after,
        "lt": before,
        "ge": after or contained,
        "le": before or contained,
        "sa": found[0] >= end,
        "eb": found[1] <= start,
    }[prefix]


def _reference(element: Any, text: str) -> bool:
    written = element.get("reference") if isinstance(element, dict) else element
    return written is not None and text in (written, written.partition("|")[0])


def _string(element: Any, text: str) -> bool:
    return any(plain(one).startswith(plain(text)) for one in strings(element))


def _quantity(element: Any, text: str) -> bool:
    found = amount(element)
    number, _, rest = text.partition("|")
    if found is None:
        return False
    least, most, unit = found
    system, _, code = rest.partition("|")
    if system and system != unit.get("system"):
        return False
    if code and code not in ([unit.get("code")] if system else [unit.get("code"), unit.get("unit")]):
        return False
    prefix, digits = (number[:2], number[2:]) if number[:2] in PREFIXES else ("eq", number)
    value = Decimal(digits)
    half = Decimal((0, (5,), int(value.as_tuple().exponent) - 1))
    rounds = value - half <= least and most < value + half
    return {
        "eq": rounds,
        "ne": not rounds,
        "gt": most > value,
        "lt": least < value,
        "ge": most >= value,
        "le": least <= value,
        "sa": least > value,
        "eb": most < value,
    }[prefix]


_MEANT = {
    "date": _date,
    "number": _quantity,
    "quantity": _quantity,
    "reference": _reference,
    "string": _string,
    "token": _token,
    "uri": lambda element, text: element == text,
}
