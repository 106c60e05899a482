"""Show what `register enter` would publish from a file, for `consilium convert`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.applications.register.formats import readers
from consilium.applications.register.model.registration import lean
from consilium.client import read_given
from consilium.formats import as_utf8

HEAD_BYTES: Final = 64 * 1024

_SIGNS: Final = re.compile(
    rb'"protocolSection"\s*:|<clinical_study[\s>]|(?:"resourceType"\s*:\s*"|<)ResearchStudy\b'
    rb"|\A[^\n{<]*(?i:\bNCT Number\b|\bnct_id\b)"
)


def convert(path: Path) -> dict[str, Any] | None:
    """Return a file's registrations in their published form, or None if it has none."""
    with path.open("rb") as file:
        if not _SIGNS.search(as_utf8(file.read(HEAD_BYTES))):
            return None
    registrations = readers.read([read_given(path, readers.FILE_BYTES_MAX)], [str(path)])
    return {"registrations": [lean(msgspec.to_builtins(registration)) for registration in registrations]}
