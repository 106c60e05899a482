"""Describe the parsed content of an X12 file as JSON, for `consilium convert`."""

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
    return {"format": "X12 5010", "interchanges": _to_json(interchanges)}


def _report(interchange: Interchange) -> None:
    for problem in interchange.problems():
        strict.note(f"Intake would reject this: {problem.message}")
    transactions = (transaction for group in interchange.groups for transaction in group.transactions)
    for note in (*interchange.notes, *(note for transaction in transactions for note in transaction.notes)):
        strict.note(note)


def _to_json(value: Any) -> Any:
    """Convert a value of the model to JSON values, without its empty fields."""
    if isinstance(value, tuple):
        return [_to_json(member) for member in value]
    if isinstance(value, Decimal | date):
        return format(value, "f") if isinstance(value, Decimal) else value.isoformat()
    if isinstance(value, Segment):
        return {
            "id": value.id,
            "elements": [
                components[0] if len(components) == 1 else list(components) for components in value.elements
            ],
        }
    if not isinstance(value, msgspec.Struct):
        return value
    fields = msgspec.structs.asdict(value) | {
        name: getattr(value, name) for name in getattr(value, "DERIVED", ())
    }
    for trailing_field in ("levels", "children", "body", "transactions"):
        if trailing_field in fields:
            fields[trailing_field] = fields.pop(trailing_field)
    fields.pop("digest", None)
    if isinstance(value, Problem):
        fields = {name: field_value for name, field_value in fields.items() if field_value}
    return {
        name: _to_json(field_value)
        for name, field_value in fields.items()
        if field_value not in (None, "", ())
    }
