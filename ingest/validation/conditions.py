"""What an entry of a transaction asks for beside its resource: an update, or to record it only if something holds.

FHIR's searches say much; here an entry is found by an identifier alone: `identifier=system|value`. Another condition is
refused when the file is read: to ignore it would record what its sender did not want.

Source: FHIR R4 http.html#ccreate, #cupdate and #versionaware.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl

_VERSION: Final = re.compile(r'(?:W/)?"(?P<version>[A-Za-z0-9.-]{1,64})"')


class Condition(NamedTuple):
    """What an entry asks for. `unless` is the identifier (`system|value`) of what must not be recorded yet, `instead`
    that of what it updates, `version` the `meta.versionId` that this must have. `is_update`: by PUT. `record` is the
    ledger's id (16 bytes) of the record that it updates, where a sender knows that."""

    is_update: bool = False
    unless: str = ""
    instead: str = ""
    version: str = ""
    record: bytes = b""

    @property
    def needs_journal(self) -> bool:
        """Whether only who knows what was recorded before can do as it asks."""
        return bool(self.unless or self.instead or self.version or self.record)


def condition_of(request: Any) -> Condition | None:
    """What an entry's `request` asks for; None where that is only to record it. Raises ValueError with the reason,
    where an import cannot do it."""
    if not isinstance(request, Mapping):
        return None
    for name in ("ifNoneMatch", "ifModifiedSince"):
        if name in request:
            raise ValueError(f"request.{name} is for reading: leave it out")
    is_update = request.get("method") == "PUT"
    _, is_search, query = str(request.get("url", "")).partition("?")
    unless = version = ""
    if "ifNoneExist" in request:
        if is_update:
            raise ValueError("request.ifNoneExist is for POST")
        unless = _identifier(str(request["ifNoneExist"]).partition("?")[2] or str(request["ifNoneExist"]))
    if "ifMatch" in request:
        found = _VERSION.fullmatch(str(request["ifMatch"]))
        if not is_update or found is None:
            raise ValueError('request.ifMatch is for PUT, and names a version, as in W/"3"')
        version = found["version"]
    instead = _identifier(query) if is_update and is_search else ""
    found_any = is_update or unless
    return Condition(is_update, unless, instead, version) if found_any else None


def _identifier(query: str) -> str:
    asked = parse_qsl(query, keep_blank_values=True)
    if len(asked) != 1 or asked[0][0] != "identifier" or not asked[0][1].strip("|"):
        by = ", ".join(f"{name:.40}" for name, _ in asked[:3])
        raise ValueError(f"asks for a search by {by or 'nothing'}: only identifier=system|value is done here")
    return asked[0][1]
