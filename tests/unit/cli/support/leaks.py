"""What must not be in a bundle, in every form in which it could slip through."""

from __future__ import annotations

import io
import json
import tarfile
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import quote, quote_plus

from consilium.cli.demo.canaries import forms_of


def contents(bundle: Path) -> dict[str, bytes]:
    """The bundle's files, decompressed."""
    with tarfile.open(fileobj=io.BytesIO(bundle.read_bytes())) as archive:
        return {
            Path(entry.name).name: file.read()
            for entry in archive.getmembers()
            if (file := archive.extractfile(entry)) is not None
        }


def leaks(bundle: Path, secrets: Iterable[str | bytes]) -> list[tuple[str, str, str]]:
    """Which secrets are in which file, and how they are written there."""
    found = []
    files = contents(bundle)
    for secret in secrets:
        for form, needle in _forms(secret).items():
            found += [(name, str(secret), form) for name, raw in files.items() if needle in raw]
    return found


def _forms(secret: str | bytes) -> dict[str, bytes]:
    if isinstance(secret, bytes):
        return {"raw": secret, **forms_of(secret.hex()), "latin": secret.decode("latin-1").encode()}
    return {
        **forms_of(secret),
        "url": quote(secret).encode(),
        "form": quote_plus(secret).encode(),
        "json": json.dumps(secret)[1:-1].encode(),
    }
