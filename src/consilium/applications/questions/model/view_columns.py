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


def is_view(value: Any) -> bool:
    """Return whether a file is a ViewDefinition, as opposed to a study that contains one."""
    return isinstance(value, dict) and "select" in value


@lru_cache(_CACHED_VIEWS)
def parsed(text: str) -> views.View:
    """Parse a view's canonical JSON. Raises Refused `views.invalid` or `views.identifying`."""
    view = views.read(text.encode())
    views.require_deidentified(view)
    return view


def columns_of(value: Any) -> list[ViewColumn]:
    """Return the columns of a study's views. Raises `questions.bad_questions`, with the element at fault."""
    listed = value if isinstance(value, list) else [value]
    if not 0 < len(listed) <= VIEWS_MAX:
        raise BAD_QUESTIONS(f"view: expected 1 to {VIEWS_MAX} ViewDefinitions")
    found: list[ViewColumn] = []
    for position, definition in enumerate(listed):
        place = f"view[{position}]" if isinstance(value, list) else "view"
        try:
            text = _CANONICAL.encode(strict.use(definition)).decode()
            view = parsed(text)
        except Refused as refused:
            raise BAD_QUESTIONS(f"{place}, {refused.detail}") from None
        except (RecursionError, UnicodeError):
            raise BAD_QUESTIONS(f"{place}: expected a ViewDefinition") from None
        for column in view.columns:
            if column.is_key:
                strict.note(f"The column {column.name} is a key, and cannot be queried.")
            elif any(one.name.casefold() == column.name.casefold() for one in found):
                raise BAD_QUESTIONS(f"{place}: the column {column.name} is already defined")
            else:
                is_repeated = column.is_collection or view.resource != "Patient"
                found.append(ViewColumn(column.name, text, column.type, is_repeated))
    return found
