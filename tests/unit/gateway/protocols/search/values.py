"""Values to search for, taken from what a chart has: whole, in part, and near to it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from tests.unit.gateway.protocols.search import twin


def escaped(text: str) -> str:
    """As a query writes what belongs to a value."""
    for sign in "\\,$|":
        text = text.replace(sign, f"\\{sign}")
    return text


def values_for(kind: str, element: Any) -> Iterator[tuple[str, str]]:
    """What to ask for, so that this element or others near to it are meant: as a query writes it, and without
    escapes."""
    for text in _VALUES[kind](element):
        if kind == "token":
            system, bar, code = text.rpartition("|")
            yield f"{escaped(system)}{bar}{escaped(code)}", text
        elif kind in ("quantity", "number"):
            yield text, text
        else:
            yield escaped(text), text


def _tokens(element: Any) -> Iterator[str]:
    for system, code in twin.codes(element):
        if code and "|" not in code:
            yield code
            yield f"{system}|{code.upper()}"
        if system:
            yield f"{system}|"


def _dates(element: Any) -> Iterator[str]:
    found = twin.period(element)
    for edge in found or ():
        if edge not in (twin.NEVER, twin.FOREVER):
            second = edge.isoformat(timespec="seconds").replace("+00:00", "Z")
            for written in (second, second[:10], second[:7], second[:4]):
                yield written
                yield from (f"{prefix}{written}" for prefix in twin.PREFIXES)


def _references(element: Any) -> Iterator[str]:
    written = element.get("reference") if isinstance(element, dict) else element
    if written:
        yield written


def _strings(element: Any) -> Iterator[str]:
    for text in twin.strings(element):
        yield text
        yield text[: len(text) // 2 + 1].upper()


def _quantities(element: Any) -> Iterator[str]:
    found = twin.amount(element)
    for value in found[:2] if found else ():
        if value.is_finite():
            yield str(value)
            yield from (f"{prefix}{value}" for prefix in twin.PREFIXES)
            unit = found[2]
            if unit.get("code"):
                yield f"ge{value}|{unit.get('system', '')}|{unit['code']}"
                yield f"{round(value)}||{unit['code']}"


_VALUES = {
    "date": _dates,
    "number": _quantities,
    "quantity": _quantities,
    "reference": _references,
    "string": _strings,
    "token": _tokens,
    "uri": lambda element: iter([element]),
}
