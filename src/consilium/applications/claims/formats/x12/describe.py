"""Show what is read from an X12 file, for `consilium convert`."""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Any

import msgspec

from consilium.applications.claims.formats.x12.model.base import Segment
from consilium.applications.claims.formats.x12.model.envelopes import Interchange, Problem
from consilium.applications.claims.formats.x12.reader import read
from consilium.formats import Json, strict


def describe(data: bytes) -> Json:
    """Return a file's content as JSON values, and report its errors and unread parts as reading notes."""
    interchanges = read(data)
    for interchange in interchanges:
        _report(interchange)
    return {"format": "X12 5010", "interchanges": _plain(interchanges)}


def _report(interchange: Interchange) -> None:
    for problem in interchange.problems():
        strict.note(f"Intake would reject this: {problem.message}")
    transactions = (one for group in interchange.groups for one in group.transactions)
    for note in (*interchange.notes, *(note for one in transactions for note in one.notes)):
        strict.note(note)


def _plain(value: Any) -> Any:
    """Convert a value of the model to JSON values, without its empty fields."""
    if isinstance(value, tuple):
        return [_plain(one) for one in value]
    if isinstance(value, Decimal | date):
        return format(value, "f") if isinstance(value, Decimal) else value.isoformat()
    if isinstance(value, Segment):
        return {
            "id": value.id,
            "elements": [one[0] if len(one) == 1 else list(one) for one in value.elements],
        }
    if not isinstance(value, msgspec.Struct):
        return value
    fields = msgspec.structs.asdict(value) | {
        name: getattr(value, name) for name in getattr(value, "DERIVED", ())
    }
    for last in ("levels", "children", "body", "transactions"):
        if last in fields:
            fields[last] = fields.pop(last)
    fields.pop("digest", None)
    if isinstance(value, Problem):
        fields = {name: one for name, one in fields.items() if one}
    return {name: _plain(one) for name, one in fields.items() if one not in (None, "", ())}
