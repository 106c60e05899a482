"""Describe a large record without its files, so that a chart can list it without downloading it.

For example, the listing of a DocumentReference with a PDF of 9 MiB has every element except `data`. The attachment
has a `size` and the URL `Binary/RECORD.0` instead. The record itself stays exactly as its author sent it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.crypto import stream
from consilium.client.crypto.envelope import HEAD_BYTES_MAX, RESOURCE_TYPE_CHARS_MAX, HeaderFields
from consilium.client.crypto.listing_types import LISTING_TYPE, TYPE_PREFIX
from consilium.formats.fhir.values import objects

WHOLE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The largest envelope that is loaded with a chart."""
INLINE_CHARS_MAX: Final = 16 * 1024
"""A listing keeps base64 data up to this length."""
CAPABILITY: Final = "listings"
"""A node advertises this if its custodian treats `ListingOfDocumentReference` as `DocumentReference`."""
FILE: Final = "urn:consilium:file"
"""The extension of `Binary.data` that has a file's source, size and title."""
RECORD_SIZE: Final = "urn:consilium:record-size"
"""The extension that gives the size of an attachment's record in bytes, if `Attachment.size` cannot be given."""
SUBSETTED: Final = {
    "system": "http://terminology.hl7.org/CodeSystem/v3-ObservationValue",
    "code": "SUBSETTED",
}

_OPEN_DATA: Final = re.compile(rb'"data"\s*:\s*"(?=[^"]*\Z)')
_STRING_OR_BRACKET: Final = re.compile(rb'"(?:[^"\\]|\\.)*+"?|[\[\]{}]')
_decoder: Final = msgspec.json.Decoder(float_hook=Decimal)
_encoder: Final = msgspec.json.Encoder(decimal_format="number")


class FileFacts(NamedTuple):
    """Where a file's content is, if it is not inline, with its size in bytes and its name."""

    source: str = ""
    size: int | None = None
    title: str = ""

    def as_element(self) -> dict[str, Any]:
        """Return the value of a Binary's `_data`."""
        values = zip(self._fields, ("valueUri", "valueDecimal", "valueString"), self, strict=True)
        parts = [{"url": name, key: value} for name, key, value in values if value not in ("", None)]
        return {"extension": [{"url": FILE, "extension": parts}]}


def facts_of(binary: Mapping[str, Any]) -> FileFacts:
    """Return what a Binary says about its file. A missing or malformed extension gives empty facts."""
    try:
        (parts,) = (item["extension"] for item in binary["_data"]["extension"] if item["url"] == FILE)
        values = {key: value for part in parts for key, value in part.items()}
        facts = [values.get("valueUri", ""), values.get("valueDecimal"), values.get("valueString", "")]
        return msgspec.convert(facts, FileFacts)
    except KeyError, TypeError, ValueError, AttributeError, msgspec.ValidationError:
        return FileFacts()


def is_large(payload_bytes: int) -> bool:
    """Return whether a payload is too large to be loaded with a chart."""
    return HEAD_BYTES_MAX + stream.sealed_size(payload_bytes) > WHOLE_BYTES_MAX


def parse_object(raw: bytes) -> dict[str, Any]:
    """Parse a JSON object with the digits of its decimals. Anything else gives an empty object."""
    try:
        value = _decoder.decode(raw)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError, ArithmeticError:
        return {}
    return value if isinstance(value, dict) else {}


def files_in(record_id: bytes, resource: Mapping[str, Any]) -> dict[str, dict[str, Any]]:
    """Return a resource's elements that have `data`, by the URL under which a listing names them."""
    elements = (element for element in objects(resource) if isinstance(element.get("data"), str))
    return {f"Binary/{record_id.hex()}.{number}": element for number, element in enumerate(elements)}


def listing_header(header: HeaderFields, *, has_own_type: bool = False) -> HeaderFields:
    """Return the header of a record's listing. A consent's conditions treat both records alike.

    Use `has_own_type` only if every custodian has the CAPABILITY. A Binary's listing never has its own type, because
    release 0.5.0 needs the type `Binary` to name and erase the file.
    """
    resource_type = TYPE_PREFIX + header.resource_type
    if not has_own_type or header.resource_type == "Binary" or len(resource_type) > RESOURCE_TYPE_CHARS_MAX:
        resource_type = header.resource_type
    return msgspec.structs.replace(header, resource_type=resource_type, media_type=LISTING_TYPE)


def resource_listing(record_id: bytes, raw: bytes) -> bytes | None:
    """Return the listing of a FHIR resource, or None if its files are not what makes it large. This is CPU-heavy."""
    if "resourceType" not in (resource := parse_object(raw)):
        return None
    for url, element in files_in(record_id, resource).items():
        if "contentType" in element and len(element["data"]) > INLINE_CHARS_MAX:
            _refer(element, url, len("".join(element["data"].split()).rstrip("=")) * 3 // 4)
    listing = _wrapped(resource)
    return None if is_large(len(listing)) else listing


def file_listing(record_id: bytes, header: HeaderFields, size: int) -> bytes:
    """Return the listing of a record that is not a FHIR resource, from its header."""
    facts = FileFacts(f"Binary/{record_id.hex()}", size)
    return _wrapped({"resourceType": "Binary", "contentType": header.media_type, "_data": facts.as_element()})


def preview_listing(record_id: bytes, preview: bytes, size: int) -> bytes | None:
    """List a document from the elements that precede its file, or return None if they are too few."""
    if (open_data := _OPEN_DATA.search(preview)) is None:
        return None
    start, closers = preview[: open_data.end()] + b'"', b""
    for token in _STRING_OR_BRACKET.findall(start):
        closers = closers[1:] if token in (b"]", b"}") else {b"[": b"]", b"{": b"}"}.get(token, b"") + closers
    resource = parse_object(start + closers)
    needed = {"Binary": {"contentType"}, "DocumentReference": {"status", "subject", "content"}}
    if not needed.get(str(resource.get("resourceType")), {""}) <= resource.keys():
        return None
    meta, files = resource.setdefault("meta", {}), files_in(record_id, resource)
    if not files or not isinstance(meta, dict) or not isinstance(meta.setdefault("tag", []), list):
        return None
    meta["tag"].append(SUBSETTED)
    url, element = files.popitem()
    _refer(element, url, None)
    if element is not resource:
        element.setdefault("extension", [{"url": RECORD_SIZE, "valueDecimal": size}])
    return _wrapped(resource)


def listed_resource(listing: bytes) -> bytes:
    """Return the resource in a listing."""
    return _encoder.encode(parse_object(listing).get("listing"))


def with_files(resource: Mapping[str, Any], files: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Return a copy of a resource that has these files, from `files_in`, inline again."""
    restored = parse_object(_encoder.encode(resource))
    for element in list(objects(restored)):
        file = files.get(facts_of(element).source or str(element.get("url")))
        if file is not None and "data" not in element:
            for name in ("url", "size", "_data", "data"):
                element.pop(name, None)
                if name in file:
                    element[name] = file[name]
    return restored


def _refer(element: dict[str, Any], url: str, size: int | None) -> None:
    del element["data"]
    if element.get("resourceType") == "Binary":
        element["_data"] = FileFacts(url, size, facts_of(element).title).as_element()
    else:
        element |= {"url": url} if size is None else {"url": url, "size": size}


def _wrapped(resource: Mapping[str, Any]) -> bytes:
    return _encoder.encode(
        {"listing": resource}
    )  # An earlier release must not take it for a second resource.
