"""The identifier systems of HL7 v2 assigning authorities that have only a local name."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote, unquote

_PREFIX: Final = "urn:hl7v2:"
_PUNCTUATION: Final = re.compile(r"[^A-Za-z0-9._\x80-\U0010ffff-]")
_NOT_ASCII: Final = re.compile(r"[^\x00-\x7f]")


def named_authority(name: str) -> str | None:
    """Return the URI for an assigning authority's local name, or None if the name is empty. Characters outside ASCII
    are percent-encoded.
    """
    return _PREFIX + quote(_PUNCTUATION.sub("-", name)) if name else None


def former_authority(system: str) -> str:
    """Return a system as release ef180154 spelled it: with a hyphen for each character outside ASCII.

    Several authorities may share that spelling, so a match on it also needs the patient's demographics.
    """
    return _NOT_ASCII.sub("-", unquote(system)) if system.startswith(_PREFIX) else system
