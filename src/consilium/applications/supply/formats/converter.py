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
    with documents.naming(path):
        events = documents.read(read_given(path, documents.DOCUMENT_BYTES_MAX))
    return {"format": "EPCIS", "events": [_event(one) for one in events]}


def _event(event: Event | ErrorDeclaration) -> dict[str, Any]:
    if isinstance(event, ErrorDeclaration):
        declaration = {"reason": event.reason, "corrective_events": list(event.instead)}
        return {**_event(event.event), "error_declaration": declaration}
    fields = _value(event)
    return {"kind": type(event).__name__, "time": dates.format_instant(fields.pop("time_ms")), **fields}


def _value(value: Any) -> Any:
    if isinstance(value, Key):
        return str(value)
    if isinstance(value, msgspec.Struct):
        fields = msgspec.structs.asdict(value).items()
        return {name: _value(one) for name, one in fields if one not in (None, "", ()) and one is not False}
    return [_value(one) for one in value] if isinstance(value, tuple) else msgspec.to_builtins(value)
