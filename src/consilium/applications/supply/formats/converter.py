"""Show the events that `capture` would read from an EPCIS document, for `consilium convert`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.applications.supply.formats import documents
from consilium.applications.supply.model.events import ErrorDeclaration, Event
from consilium.applications.supply.model.gs1_keys import Key
from consilium.client import read_given
from consilium.formats import dates

HEAD_BYTES: Final = 64 * 1024

_EPCIS: Final = re.compile(
    rb"""(?:<(?:[\w.-]+:)?|"@?type"\s*:\s*"(?:epcis:)?)EPCIS(?:Query)?Document\b|"epcisBody"\s*:"""
    rb"""|["<:]eventTimeZoneOffset[">]"""
)


def convert(path: Path) -> dict[str, Any] | None:
    """Return a document's events, or None if the file is not EPCIS. Raises the same errors as `documents.read`."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    if not _EPCIS.search(documents.head_of(head, HEAD_BYTES)):
        return None
    with documents.errors_with_path(path):
        events = documents.read(read_given(path, documents.DOCUMENT_BYTES_MAX))
    return {"format": "EPCIS", "events": [_event_to_json(event) for event in events]}


def _event_to_json(event: Event | ErrorDeclaration) -> dict[str, Any]:
    if isinstance(event, ErrorDeclaration):
        declaration = {"reason": event.reason, "corrective_events": list(event.instead)}
        return {**_event_to_json(event.event), "error_declaration": declaration}
    fields = _to_json(event)
    return {"kind": type(event).__name__, "time": dates.format_instant(fields.pop("time_ms")), **fields}


def _to_json(value: Any) -> Any:
    if isinstance(value, Key):
        return str(value)
    if isinstance(value, msgspec.Struct):
        fields = msgspec.structs.asdict(value).items()
        return {
            name: _to_json(field_value)
            for name, field_value in fields
            if field_value not in (None, "", ()) and field_value is not False
        }
    return (
        [_to_json(element) for element in value] if isinstance(value, tuple) else msgspec.to_builtins(value)
    )
