"""Find the line number of each value in a JSON text, so that errors can point to it."""

from __future__ import annotations

import json
import re
from typing import Final

_TOKEN: Final = re.compile(r'(?P<text>"(?:[^"\\]|\\.)*+")(?P<colon>\s*:)?|[{}\[\],\n]|[^\s"{}\[\],]+')


def lines_of(text: str) -> dict[str, int]:
    """Map each value's path, such as `entry[2].resource`, to its one-based line number.

    Top-level values in NDJSON have the paths `[0]`, `[1]` and so on. The result is empty if the text is not JSON.
    """
    if text.lstrip()[:1] not in ("{", "["):
        return {}
    found: dict[str, int] = {}
    around: list[str] = []
    """The paths of the enclosing objects and arrays."""
    inner: list[str | int] = []
    """For each of them, the current key or index."""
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
