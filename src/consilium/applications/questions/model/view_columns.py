"""Derive a study's columns from its SQL on FHIR views. A study's `view` is one ViewDefinition or a list of them."""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.formats import strict, views
from consilium.ledger.api import Refused

VIEWS_MAX: Final = 8
DEFAULT_RANGE: Final = 1_000_000
"""The range of a number for which the study states none. It suits counts, but makes a noisy mean useless."""

_DIGITS: Final = {"decimal": 3, "integer": 0, "integer64": 0, "positiveInt": 0, "unsignedInt": 0}
_CACHED_VIEWS: Final = 64
_CANONICAL: Final = msgspec.json.Encoder(decimal_format="number", order="sorted")


class ViewColumn(NamedTuple):
    """A column of a view. `view` is the view's canonical JSON."""

    name: str
    view: str
    type: str
    is_repeated: bool

    def default_definition(self) -> dict[str, Any]:
        """Return the column's definition for a study that gives none."""
        if self.type == "boolean":
            return {"values": ["true", "false"]}
        if self.type not in _DIGITS:
            return {"several": self.is_repeated}
        strict.note(f"The column {self.name} has no range. Give it `from` and `to` for histograms and means.")
        return {"from": -DEFAULT_RANGE, "to": DEFAULT_RANGE, "digits": _DIGITS[self.type]}


def is_view(document: Any) -> bool:
    """Return whether a file is a ViewDefinition, as opposed to a study that contains one."""
    return isinstance(document, dict) and "select" in document


@lru_cache(_CACHED_VIEWS)
def parse_view(view_json: str) -> views.View:
    """Parse a view's canonical JSON. Raises Refused `views.invalid` or `views.identifying`."""
    view = views.read(view_json.encode())
    views.require_deidentified(view)
    return view


def columns_of(views_json: Any) -> list[ViewColumn]:
    """Return the columns of a study's views. Raises `questions.bad_questions`, with the element at fault."""
    definitions = views_json if isinstance(views_json, list) else [views_json]
    if not 0 < len(definitions) <= VIEWS_MAX:
        raise BAD_QUESTIONS(f"view: expected 1 to {VIEWS_MAX} ViewDefinitions")
    view_columns: list[ViewColumn] = []
    for position, definition in enumerate(definitions):
        location = f"view[{position}]" if isinstance(views_json, list) else "view"
        try:
            view_json = _CANONICAL.encode(strict.use(definition)).decode()
            view = parse_view(view_json)
        except Refused as refusal:
            raise BAD_QUESTIONS(f"{location}, {refusal.detail}") from None
        except RecursionError, UnicodeError:
            raise BAD_QUESTIONS(f"{location}: expected a ViewDefinition") from None
        for column in view.columns:
            if column.is_key:
                strict.note(f"The column {column.name} is a key, and cannot be queried.")
            elif any(view_column.name.casefold() == column.name.casefold() for view_column in view_columns):
                raise BAD_QUESTIONS(f"{location}: the column {column.name} is already defined")
            else:
                is_repeated = column.is_collection or view.resource != "Patient"
                view_columns.append(ViewColumn(column.name, view_json, column.type, is_repeated))
    return view_columns
