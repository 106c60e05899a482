"""Resources that a converter made from another form of record.

A converter can be wrong, and what it made has to be R4 like all else. What is not is dropped, with a remark: the
original is in the chart, so nothing is lost, and one odd element does not refuse a document.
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
    """A resource from its members."""
    raw = _json.encode(value)
    return Resource(raw, place, full_url, read_json(raw, JSON_DEPTH_MAX, RESOURCE_VALUES_MAX))


def sound(made: Iterable[Resource], remarks: list[Problem]) -> Iterator[Resource]:
    """Those that are R4; of the others it is remarked that only the original has them."""
    for one in made:
        checked = check(one)
        if not checked.faults:
            yield replace(one, checked=checked)
            continue
        first = checked.faults[0]
        told = f"{first.reason}: what it says of this is in the original alone"
        if len(remarks) < LISTED_MAX:
            remarks.append(Problem(first.code, first.path or checked.kind, told, place=one.place))


def labelled(value: Json, confidentiality: str) -> Json:
    """With the confidentiality (`R`, `V`) that the whole document has; without one, as it is."""
    if not confidentiality:
        return value
    label = {"system": _CONFIDENTIALITY, "code": confidentiality}
    meta = value.get("meta", {})
    return {**value, "meta": {**meta, "security": [*meta.get("security", []), label]}}


def names(digest: bytes) -> uuid.UUID:
    """What the names of a document's resources are derived from: the same whenever the document comes again, and known
    to nobody who does not have it."""
    return uuid.UUID(bytes=digest[:16], version=4)


def named(base: uuid.UUID, *what: object) -> str:
    """A name for one resource of a document."""
    return uuid.uuid5(base, " ".join(map(str, what))).urn


def references(made: Sequence[Resource]) -> list[str]:
    """How the original names what was made of it."""
    return [one.full_url for one in made if one.full_url is not None]
