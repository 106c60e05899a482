"""On which line of a JSON text a value stands: people correct a file where they see it."""

from __future__ import annotations

import json
import re
from typing import Final

_TOKEN: Final = re.compile(r'(?P<text>"(?:[^"\\]|\\.)*+")(?P<colon>\s*:)?|[{}\[\],\n]|[^\s"{}\[\],]+')


def lines_of(text: str) -> dict[str, int]:
    """The line of every value, from 1, by its place, such as `entry[2].resource`. Where values stand a line each, they
    are `[0]`, `[1]` and so on. Nothing for what is no JSON, as XML."""
    if text.lstrip()[:1] not in ("{", "["):
        return {}
    found: dict[str, int] = {}
    around: list[str] = []
    """The places of the objects and lists in which something stands."""
    inner: list[str | int] = []
    """In each the last member's name, or the number of the item."""
    line, values = 1, 0
    for token in _TOKEN.finditer(text):
        begin = token[0][0]
        if begin in "}]":
            if around:
                around.pop()
                inner.pop()
        elif begin == ",":
            if inner and isinstance(inner[-1], int):
                inner[-1] += 1
        elif token["colon"] and inner:
            inner[-1] = str(json.loads(token["text"]))
            found.setdefault(_place(around[-1], inner[-1]), line)
        elif begin != "\n":
            place = _place(around[-1], inner[-1]) if around else ""
            found.setdefault(place, line)
            if not around:
                found.setdefault(f"[{values}]", line)
                values += 1
            if begin in "{[":
                around.append(place)
                inner.append(0 if begin == "[" else "")
        line += token[0].count("\n")
    return found


def _place(around: str, inner: str | int) -> str:
    if isinstance(inner, int):
        return f"{around}[{inner}]"
    return f"{around}.{inner}" if around else inner
