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
from consilium.formats.input_limits import NUL_REASON, has_nul
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import RESOURCE_VALUES_MAX, check
from consilium.ingest.validation.bundle import JSON_DEPTH_MAX
from consilium.ingest.validation.problems import LISTED_MAX, Problem
from consilium.ledger.errors import Refused

Json = dict[str, Any]

_CONFIDENTIALITY: Final = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_json: Final = msgspec.json.Encoder()


def resource(resource_json: Json, location: str, full_url: str) -> Resource:
    """Encode a converted value as a `Resource`. Raises Refused `bundle.*` if it exceeds a limit on input."""
    raw = _json.encode(resource_json)
    if has_nul(raw):
        raise Refused("bundle.malformed", f"{location} {NUL_REASON}".strip())
    return Resource(raw, location, full_url, read_json(raw, JSON_DEPTH_MAX, RESOURCE_VALUES_MAX))


def valid_resources(resources: Iterable[Resource], remarks: list[Problem]) -> Iterator[Resource]:
    """Yield the valid resources, and add a warning to `remarks` for each invalid one."""
    for converted in resources:
        validated = check(converted)
        if not validated.faults:
            yield replace(converted, checked=validated)
            continue
        first_fault = validated.faults[0]
        message = f"{first_fault.reason}: this entry is kept only in the original"
        if len(remarks) < LISTED_MAX:
            remarks.append(
                Problem(first_fault.code, first_fault.path or validated.kind, message, place=converted.place)
            )


def labelled(resource_json: Json, confidentiality: str) -> Json:
    """Add the document's confidentiality label (`R` or `V`) to a resource, if there is one."""
    if not confidentiality:
        return resource_json
    label = {"system": _CONFIDENTIALITY, "code": confidentiality}
    meta = resource_json.get("meta", {})
    return {**resource_json, "meta": {**meta, "security": [*meta.get("security", []), label]}}


def document_namespace(digest: bytes) -> uuid.UUID:
    """Return the UUID namespace for a document's resources.

    It is deterministic, but unguessable without the document.
    """
    return uuid.UUID(bytes=digest[:16], version=4)


def resource_urn(namespace: uuid.UUID, *name_parts: object) -> str:
    """Return the deterministic URN of one resource in a document."""
    return uuid.uuid5(namespace, " ".join(map(str, name_parts))).urn


def references(resources: Sequence[Resource]) -> list[str]:
    """Return the fullUrls of converted resources, for the original's DocumentReference."""
    return [converted.full_url for converted in resources if converted.full_url is not None]
