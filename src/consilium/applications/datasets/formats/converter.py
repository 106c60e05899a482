"""Show what the `consilium datasets` commands would read from an offer or a request."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from consilium.applications.datasets.formats import documents
from consilium.formats import text_files


def convert(path: Path) -> dict[str, Any] | None:
    """Return an offer or a request, or None if the file is neither. Diseases must be given by their codes."""
    keys = text_files.json_keys(path, documents.FILE_BYTES_MAX)
    if "resourcetype" in keys or keys.isdisjoint(("codes", "purpose")):
        return None
    if "codes" in keys:
        offer = documents.read_offer(path.read_bytes())
        return {"offer": _to_builtins(offer) | {"terms": _to_builtins(msgspec.structs.asdict(offer.terms))}}
    request = documents.read_request(path.read_bytes())
    return {"request": _to_builtins(request) | {"asked": _to_builtins(msgspec.structs.asdict(request.asked))}}


def _to_builtins(value: object) -> dict[str, Any]:
    return dict(msgspec.to_builtins(value, order="deterministic"))
