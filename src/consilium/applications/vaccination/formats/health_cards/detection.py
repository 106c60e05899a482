"""Recognise a health card by its first bytes, without importing the JOSE library."""

from __future__ import annotations

import re
from typing import Final

from consilium.formats import as_utf8

HEAD_BYTES: Final = 4_096

_TEXT_START: Final = re.compile(
    rb"\s*(?:(?i:(?:\]Q[0-9]|QR-Code:)?shc:)|eyJ[\w-]+\.|(?:https?://[^\s#]*#)?shlink:/|[\w:/]{0,12}5676[0-9]{100})"
)
"""Matches the start of a health card's QR text, JWS or link. The last alternative matches a numerically encoded JWS
with a wrong prefix, so that it gets a precise error.
"""
_CREDENTIAL: Final = re.compile(rb'"verifiableCredential"')


def is_health_card(raw: bytes) -> bool:
    """Return whether a file appears to hold health cards, a link or a link's encrypted file."""
    text = as_utf8(raw)
    if text[:HEAD_BYTES].lstrip()[:1] == b"{":
        return _CREDENTIAL.search(text) is not None
    return _TEXT_START.match(text[:HEAD_BYTES]) is not None
