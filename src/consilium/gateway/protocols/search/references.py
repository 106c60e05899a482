"""Reference search: by type and id within the chart, and by URL for external resources.

Source: FHIR R4 search.html#reference, references.html#literal.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Any, Final

from consilium.gateway.protocols.search.predicates import ValuePredicate, bad_value, equal_to, remove_escapes

Key = tuple[str, str]
"""A type and id. The type is empty for a bare id, and `*` for an absolute URL."""

ADDRESS: Final = "*"
_LITERAL: Final = re.compile(
    r"(?P<server>(?:https?|ftp)://.*/|)(?P<type>[A-Z][A-Za-z]+)/(?P<id>[A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?"
)
_ID: Final = re.compile(r"[A-Za-z0-9.-]{1,64}")


def read(element: Any, data_type: str, target_types: Collection[str] = ()) -> Iterator[Key]:
    """Yield an element's index keys. If `target_types` is given, only references to those types count."""
    reference = element.get("reference") if data_type == "Reference" else element
    if not isinstance(reference, str):
        return
    match = _LITERAL.fullmatch(reference)
    resource_type = match["type"] if match else element.get("type") if data_type == "Reference" else None
    if target_types and resource_type not in target_types:
        return
    if match and not match["server"]:
        yield match["type"], match["id"]
        yield "", match["id"]
    else:
        yield ADDRESS, reference
        if data_type == "canonical" and "|" in reference:
            yield ADDRESS, reference.partition("|")[0]


def parse_reference_predicate(text: str, base: str, target_type: str = "") -> ValuePredicate:
    """Parse `Patient/1`, `1` or a URL.

    URLs under `base` are local. `target_type` is the type modifier. Raises Refused.
    """
    reference = remove_escapes(text).removeprefix(f"{base}/")
    match = _LITERAL.fullmatch(reference)
    if match and not match["server"]:
        if target_type and match["type"] != target_type:
            raise bad_value(text, f"is not a reference to {target_type}")
        return equal_to((match["type"], match["id"]))
    if _ID.fullmatch(reference):
        return equal_to((target_type, reference))
    return equal_to((ADDRESS, reference))
