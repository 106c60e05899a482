"""Shared functions for resources converted from other formats.

A converted resource that is not valid R4 is dropped with a warning. The original document is stored too, so nothing
is lost.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec

from consilium.formats.fhir.strict_json import read_json
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import RESOURCE_VALUES_MAX, check
from consilium.ingest.validation.bundle import JSON_DEPTH_MAX
from consilium.ingest.validation.problems import LISTED_MAX, Problem

Json = dict[str, Any]

_CONFIDENTIALITY: Final = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_json: Final = msgspec.json.Encoder()


def resource(value: Json, place: str, full_url: str) -> Resource:
    """Encode a converted value as a `Resource`."""
    raw = _json.encode(value)
    return Resource(raw, place, full_url, read_json(raw, JSON_DEPTH_MAX, RESOURCE_VALUES_MAX))


def valid_resources(made: Iterable[Resource], remarks: list[Problem]) -> Iterator[Resource]:
    """Yield the valid resources, and add a warning to `remarks` for each invalid one."""
    for one in made:
        checked = check(one)
        if not checked.faults:
            yield replace(one, checked=checked)
            continue
        first = checked.faults[0]
        told = f"{first.reason}: this entry is kept only in the original"
        if len(remarks) < LISTED_MAX:
            remarks.append(Problem(first.code, first.path or checked.kind, told, place=one.place))


def labelled(value: Json, confidentiality: str) -> Json:
    """Add the document's confidentiality label (`R` or `V`) to a resource, if there is one."""
    if not confidentiality:
        return value
    label = {"system": _CONFIDENTIALITY, "code": confidentiality}
    meta = value.get("meta", {})
    return {**value, "meta": {**meta, "security": [*meta.get("security", []), label]}}


def names(digest: bytes) -> uuid.UUID:
    """Return the UUID namespace for a document's resources.

    It is deterministic, but unguessable without the document.
    """
    return uuid.UUID(bytes=digest[:16], version=4)


def resource_urn(base: uuid.UUID, *what: object) -> str:
    """Return the deterministic URN of one resource in a document."""
    return uuid.uuid5(base, " ".join(map(str, what))).urn


def references(made: Sequence[Resource]) -> list[str]:
    """Return the fullUrls of converted resources, for the original's DocumentReference."""
    return [one.full_url for one in made if one.full_url is not None]
