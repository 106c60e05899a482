"""One name for one resource, however a reference writes it.

A reference may say a version, `urn:uuid:` in capitals, or the whole address where the resource says its type and id.
Ids are taken as they come: some systems' are longer than FHIR allows, or have signs that it does not.
"""

from __future__ import annotations

import re
from typing import Final

from consilium.formats.fhir.definitions import resource_types

_RELATIVE: Final = re.compile(r"(?:.*/)?([A-Z][A-Za-z]+/[^/?#\s]+)")
_URN: Final = re.compile(r"urn:(?:uuid|oid):", re.IGNORECASE)


def plain(reference: str) -> str:
    """A reference or fullUrl without version and fragment; a UUID in small letters, as RFC 4122 compares them."""
    name = reference.partition("#")[0].partition("/_history/")[0]
    return name.lower() if _URN.match(name) else name


def is_urn(name: str) -> bool:
    """Whether a name means something only beside the resource that has it."""
    return _URN.match(name) is not None


def tail(name: str) -> str | None:
    """`Type/id` of a plain name that ends with it; None where it says no type."""
    if is_urn(name):
        return None
    found = _RELATIVE.fullmatch(name)
    return found[1] if found is not None and type_of(found[1]) is not None else None


def type_of(relative: str) -> str | None:
    """The type that a `Type/id` names, if it is one of R4."""
    kind = relative.partition("/")[0]
    return kind if kind in resource_types() else None
