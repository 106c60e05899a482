"""Reference search: by type and id within the chart, and by URL for external resources.

Source: FHIR R4 search.html#reference, references.html#literal.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Any, Final

from consilium.gateway.search.predicates import ValuePredicate, bad_value, equal_to, remove_escapes

Key = tuple[str, str]
"""A type and id. The type is empty for a bare id, and `*` for an absolute URL."""

ADDRESS: Final = "*"
_LITERAL: Final = re.compile(
    r"(?P<server>(?:https?|ftp)://.*/|)(?P<type>[A-Z][A-Za-z]+)/(?P<id>[A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?"
)
_ID: Final = re.compile(r"[A-Za-z0-9.-]{1,64}")


def read(value: Any, data_type: str, targets: Collection[str] = ()) -> Iterator[Key]:
    """Yield an element's index keys. If `targets` is given, only references to those types count."""
    written = value.get("reference") if data_type == "Reference" else value
    if not isinstance(written, str):
        return
    found = _LITERAL.fullmatch(written)
    kind = found["type"] if found else value.get("type") if data_type == "Reference" else None
    if targets and kind not in targets:
        return
    if found and not found["server"]:
        yield found["type"], found["id"]
        yield "", found["id"]
    else:
        yield ADDRESS, written
        if data_type == "canonical" and "|" in written:
            yield ADDRESS, written.partition("|")[0]


def parse_reference_predicate(text: str, base: str, target: str = "") -> ValuePredicate:
    """Parse `Patient/1`, `1` or a URL. URLs under `base` are local. `target` is the type modifier. Raises Refused."""
    written = remove_escapes(text).removeprefix(f"{base}/")
    found = _LITERAL.fullmatch(written)
    if found and not found["server"]:
        if target and found["type"] != target:
            raise bad_value(text, f"is not a reference to {target}")
        return equal_to((found["type"], found["id"]))
    if _ID.fullmatch(written):
        return equal_to((target, written))
    return equal_to((ADDRESS, written))
