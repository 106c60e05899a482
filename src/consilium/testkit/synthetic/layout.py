"""Serialise synthetic bundles with the formatting variations of real exports."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, Final


@dataclass(frozen=True, slots=True)
class Layout:
    """The formatting options of a serialised bundle."""

    indent: str | None
    newline: str
    colon: str
    ascii_only: bool
    escaped_slashes: bool


LAYOUTS: Final = (
    Layout(indent="  ", newline="\n", colon=": ", ascii_only=False, escaped_slashes=False),
    Layout(indent=None, newline="", colon=":", ascii_only=False, escaped_slashes=False),
    Layout(indent="\t", newline="\r\n", colon=" : ", ascii_only=False, escaped_slashes=True),
    Layout(indent="    ", newline="\n", colon=":  ", ascii_only=True, escaped_slashes=True),
)


def serialise_json(value: Any, layout: Layout, depth: int = 0) -> str:
    """Serialise a value as JSON in a layout. The standard library cannot preserve the digits of a Decimal."""
    if isinstance(value, dict):
        parts = [
            serialise_json(name, layout) + layout.colon + serialise_json(member, layout, depth + 1)
            for name, member in value.items()
        ]
        return _enclose("{", parts, "}", layout, depth)
    if isinstance(value, list):
        return _enclose("[", [serialise_json(item, layout, depth + 1) for item in value], "]", layout, depth)
    if isinstance(value, Decimal):
        return str(value)
    text = json.dumps(value, ensure_ascii=layout.ascii_only)
    return text.replace("/", "\\/") if layout.escaped_slashes else text


def _enclose(opening: str, parts: Sequence[str], closing: str, layout: Layout, depth: int) -> str:
    if layout.indent is None:
        return opening + ",".join(parts) + closing
    inner_break = layout.newline + layout.indent * (depth + 1)
    return (
        opening
        + inner_break
        + f",{inner_break}".join(parts)
        + layout.newline
        + layout.indent * depth
        + closing
    )
