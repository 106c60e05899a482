"""Detect a C-CDA document that says that it replaces an earlier one.

Source: CDA R2 section 4.2.3.1 (relatedDocument, setId and versionNumber).
"""

from __future__ import annotations

import re
from typing import Final

_REPLACEMENT: Final = re.compile(
    r"""<(?:\w{1,32}:)?(?:relatedDocument\s[^<>]{0,200}typeCode\s*=\s*["']RPLC"""
    r"""|versionNumber\s[^<>]{0,200}value\s*=\s*["']0*(?:[2-9]|[1-9][0-9]))"""
)


def is_replacement(document: str) -> bool:
    """Return whether a document's header names a document that it replaces, or has a version number above 1."""
    header, _, _ = document.replace("\0", "").partition("structuredBody")
    return _REPLACEMENT.search(header) is not None
