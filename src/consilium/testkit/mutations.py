"""Test that a file reader ignores no field silently, by changing each field of a valid file in turn."""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Any, Final

from consilium.formats import strict
from consilium.ledger.errors import Refused

_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_DIGIT: Final = re.compile(r"[0-9]")

Steps = tuple[str | int, ...]


def ignored_fields(document: Any, read: Callable[[Any], object]) -> set[str]:
    """Return the fields that a reader silently ignores: a change causes no different result, error or note.

    A test compares the set with the fields that it knows to be harmless.

    Args:
        document: A valid file as JSON values. For a table, pass a list with one dictionary per row.
        read: Serialises a document, reads it, and returns a result that can be compared with `==`.

    Returns:
        Paths without list positions, such as `item.sequence`.
    """
    with strict.collect() as notes:
        original_result = read(copy.deepcopy(document))
    ignored_paths = set()
    for steps in _leaves(document, ()):
        mutated_document = parent = copy.deepcopy(document)
        for step in steps[:-1]:
            parent = parent[step]
        parent[steps[-1]] = _mutated(parent[steps[-1]])
        try:
            with strict.collect() as changed_notes:
                is_noticed = read(mutated_document) != original_result or changed_notes.lines != notes.lines
        except Refused:
            continue
        keys = [step for step in steps if isinstance(step, str)]
        if not is_noticed and not _is_reported(keys, notes.lines):
            ignored_paths.add(".".join(keys))
    return ignored_paths


def _is_reported(keys: list[str], note_lines: list[str]) -> bool:
    """Return whether a note names the field, or an element that contains it, below some resource or file name."""
    partial_paths = {".".join(keys[start:end]) for end in range(1, len(keys) + 1) for start in range(end)}
    for note_line in note_lines:
        if note_line.startswith("Not read: "):
            path = note_line.removeprefix("Not read: ").replace("[]", "")
            if (
                path in partial_paths
                or path.partition(".")[2] in partial_paths
                or path.endswith((f" {keys[-1]}", f"/{keys[-1]}"))
            ):
                return True
    return False


def _leaves(value: Any, steps: Steps) -> Iterator[Steps]:
    if isinstance(value, dict | list):
        for step, child in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _leaves(child, (*steps, step))
    elif value is not None and value != "":
        yield steps


def _mutated(value: Any) -> Any:
    """Return another value of the same form, so that the reader is unlikely to refuse it for its form alone."""
    if isinstance(value, bool):
        return not value
    if isinstance(value, int | float | Decimal):
        return value + 1
    if _DATE.match(value):
        return f"{value[:8]}{int(value[8:10]) - 1 or 2:02}{value[10:]}"
    if "://" not in value and (digits := list(_DIGIT.finditer(value))):
        digit_index = digits[-1].start()
        return f"{value[:digit_index]}{(int(value[digit_index]) + 1) % 10}{value[digit_index + 1 :]}"
    return f"{value}x"
