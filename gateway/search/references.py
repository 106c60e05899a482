"""References: to a resource of the chart by type and id, elsewhere by an address.

Source: FHIR R4 search.html#reference, references.html#literal.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Any, Final

from consilium.gateway.search.wanting import Wanted, bad_value, equal_to, plain

Key = tuple[str, str]
"""Type and id; the type is empty where a query names none, and `*` before a whole address."""

ADDRESS: Final = "*"
_LITERAL: Final = re.compile(
    r"(?P<server>(?:https?|ftp)://.*/|)(?P<type>[A-Z][A-Za-z]+)/(?P<id>[A-Za-z0-9.-]{1,64})(?:/_history/[A-Za-z0-9.-]{1,64})?"
)
_ID: Final = re.compile(r"[A-Za-z0-9.-]{1,64}")


def read(value: Any, data_type: str, targets: Collection[str] = ()) -> Iterator[Key]:
    """The keys of an element. Where there are `targets`, only references to these types count."""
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


def wanted(text: str, base: str, target: str = "") -> Wanted:
    """`Patient/1`, `1` or an address; below `base`, the address of a resource here. `target` is the type that a
    modifier names. Raises Refused."""
    written = plain(text).removeprefix(f"{base}/")
    found = _LITERAL.fullmatch(written)
    if found and not found["server"]:
        if target and found["type"] != target:
            raise bad_value(text, f"is no {target}")
        return equal_to((found["type"], found["id"]))
    if _ID.fullmatch(written):
        return equal_to((target, written))
    return equal_to((ADDRESS, written))
