"""The extensions with which a letter names its addressees, and a shortened copy names its original."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from consilium.formats.fhir.values import parts, text

ADDRESSEE: Final = "urn:consilium:addressee"
"""Its `valueReference` is a doctor or an institution that should read the letter."""
SHORTENED_FROM: Final = "urn:consilium:shortened-from"
"""Its `valueUri` is `TYPE/RECORD`. A reference would pass the original's categories on to the copy."""
_ORIGINAL: Final = re.compile(r"(?:Composition|DocumentReference)/[0-9a-f]{32}")


def addressees_of(letter: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the references to a letter's addressees."""
    extensions = (
        extension for extension in parts(letter.get("extension")) if extension.get("url") == ADDRESSEE
    )
    return [link for extension in extensions for link in parts(extension.get("valueReference"))]


def original_of(resource: Mapping[str, Any]) -> str:
    """Return the name of the letter of which a resource is a shortened copy, or an empty string."""
    names = (
        text(extension.get("valueUri"))
        for extension in parts(resource.get("extension"))
        if extension.get("url") == SHORTENED_FROM
    )
    is_document = resource.get("resourceType") == "DocumentReference"
    return next(filter(_ORIGINAL.fullmatch, names), "") if is_document else ""
