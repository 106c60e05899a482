"""Parse the conditions of transaction entries: conditional create, conditional update and version checks.

Only searches by `identifier=system|value` are supported. Other conditions are rejected, because ignoring them would
record data against the sender's intent.

Source: FHIR R4 http.html#ccreate, #cupdate and #versionaware.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl

_VERSION: Final = re.compile(r'(?:W/)?"(?P<version>[A-Za-z0-9.-]{1,64})"')


class Condition(NamedTuple):
    """The conditions of a transaction entry.

    Attributes:
        is_update: Whether the method is PUT.
        unless: Skip the entry if a record with this identifier (`system|value`) exists.
        instead: Update the record with this identifier.
        version: The `meta.versionId` that the updated record must have.
        record: The ledger id (16 bytes) of the record to update, if the sender knows it.
    """

    is_update: bool = False
    unless: str = ""
    instead: str = ""
    version: str = ""
    record: bytes = b""

    @property
    def needs_journal(self) -> bool:
        """Whether checking the condition requires the import journal."""
        return bool(self.unless or self.instead or self.version or self.record)


def condition_of(request: Any) -> Condition | None:
    """Parse an entry's `request`, returning None for a plain create. Raises ValueError if it is unsupported."""
    if not isinstance(request, Mapping):
        return None
    for name in ("ifNoneMatch", "ifModifiedSince"):
        if name in request:
            raise ValueError(f"request.{name} applies only to reads: remove it")
    is_update = request.get("method") == "PUT"
    _, is_search, query = str(request.get("url", "")).partition("?")
    skip_identifier = version = ""
    if "ifNoneExist" in request:
        if is_update:
            raise ValueError("request.ifNoneExist applies only to POST")
        skip_identifier = _identifier(
            str(request["ifNoneExist"]).partition("?")[2] or str(request["ifNoneExist"])
        )
    if "ifMatch" in request:
        version_match = _VERSION.fullmatch(str(request["ifMatch"]))
        if not is_update or version_match is None:
            raise ValueError('request.ifMatch applies only to PUT, and must name a version, as in W/"3"')
        version = version_match["version"]
    update_identifier = _identifier(query) if is_update and is_search else ""
    has_condition = is_update or skip_identifier
    return Condition(is_update, skip_identifier, update_identifier, version) if has_condition else None


def _identifier(query: str) -> str:
    parameters = parse_qsl(query, keep_blank_values=True)
    if len(parameters) != 1 or parameters[0][0] != "identifier" or not parameters[0][1].strip("|"):
        parameter_names = ", ".join(f"{name:.40}" for name, _ in parameters[:3])
        raise ValueError(
            f"asks for a search by {parameter_names or 'nothing'}: only identifier=system|value is supported"
        )
    return parameters[0][1]
