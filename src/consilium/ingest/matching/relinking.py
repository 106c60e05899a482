"""Give a payload another name, and change the references to renamed payloads. All other values keep their bytes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

import msgspec

from consilium.client.crypto.envelope import reference_tag
from consilium.client.operations.records.records import Payload
from consilium.ingest.readers.reference_names import references_in, with_references

_members_decoder: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])


def relinked(payload: Payload, new_names: Mapping[str, str]) -> Payload:
    """Return a payload whose references use the new names, or the same object if it has none of the old ones."""
    tags = {
        reference_tag(name): reference_tag(new_names[name])
        for name in references_in(payload.raw)
        if name in new_names
    }
    if not tags:
        return payload
    raw, header = with_references(payload.raw, new_names), payload.header
    authors, related = (tuple(tags.get(tag, tag) for tag in old) for old in (header.authors, header.related))
    return replace(payload, raw=raw, header=msgspec.structs.replace(header, authors=authors, related=related))


def renamed(payload: Payload, resource_id: str, full_url: str) -> Payload:
    """Return a payload with another full URL and, unless `resource_id` is empty, another id."""
    raw, header = payload.raw, payload.header
    if resource_id and resource_id != header.resource_id:
        raw = msgspec.json.encode({**_members_decoder.decode(raw), "id": resource_id})
    header = msgspec.structs.replace(header, resource_id=resource_id or header.resource_id, full_url=full_url)
    return replace(payload, raw=raw, header=header)
