"""Match attributes against the keys of a search.

Source: DICOM PS3.4, C.2.2.2.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Any, Final

from consilium.formats.dicom.attributes import Attributes, items_of, values_of
from consilium.ledger.errors import Refused

_RANGE: Final = re.compile(r"([0-9.]*)(-?)([0-9.]*)")


def matches(attributes: Attributes, path: Sequence[str], key: str) -> bool:
    """Return whether the attribute at a path of tags matches a key. Raises Refused `dicom.bad_key`."""
    tag, *nested_path = path
    if nested_path:
        return any(matches(child, nested_path, key) for child in items_of(attributes, tag))
    representation = attributes.get(tag, {}).get("vr")
    alternatives = re.split(r"[,\\]", key) if representation in ("UI", "CS") else [key]
    return any(
        _matches_value(representation, value, alternative.strip())
        for value in values_of(attributes, tag)
        for alternative in alternatives
    )


def _matches_value(representation: str, value: Any, key: str) -> bool:
    if isinstance(value, dict):
        return any(
            _matches_value("LO", str(spelling).rstrip("^"), key.rstrip("^")) for spelling in value.values()
        )
    if isinstance(value, int | float):
        try:
            return float(key) == value
        except ValueError:
            raise Refused("dicom.bad_key", f"{key[:64]} is not a number") from None
    if representation in ("DA", "TM", "DT"):
        if (bounds := _RANGE.fullmatch(key)) is None:
            raise Refused("dicom.bad_key", f"{key[:64]} is not a date, a time or a range")
        start, end = bounds[1], bounds[3] if bounds[2] else bounds[1]
        return start <= str(value).ljust(len(start), "0") and str(value)[: len(end)] <= end
    return fnmatchcase(str(value).casefold(), key.casefold().replace("[", "[[]"))
