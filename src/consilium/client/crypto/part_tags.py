"""The tags in a record's header by which a custodian finds its parts without reading any content.

For example, a letter's header has the file tag of its PDF, and the header of an HL7 v2 message has the converted tag
of each of its results. They follow the references in `related`. A consent's condition never matches them,
because they are hashed once more.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from consilium.client.crypto.envelope import REFERENCES_MAX, HeaderFields, reference_tag
from consilium.formats.fhir.display import select
from consilium.formats.fhir.letters import original_of

ORIGINAL_TITLE: Final = "The original of records that were made from it"
"""The attachment title that marks an HL7 v2 or C-CDA original, also one from an earlier release."""
FILE_PATHS: Final = {
    "Communication": "payload.contentAttachment.url",
    "DiagnosticReport": "presentedForm.url",
    "DocumentReference": "content.attachment.url",
    "Media": "content.url",
}
MESSAGE_ID_PREFIX: Final = "v2-message-"
"""The start of the id of an original that arrived by MLLP. One from a file has no id."""
MORE_CONVERTED: Final = reference_tag("converted: more")
"""The last tag of an original whose header has no room for all its converted records."""

TAGGED: Final = reference_tag("parts: tagged")
"""Marks a header that would otherwise look like that of a file or an original from before 0.6.0."""


def file_tag(name_tag: bytes) -> bytes:
    """Return the tag that says that a record has the file with this hashed name."""
    return reference_tag(f"file: {name_tag.hex()}")


def converted_tag(name_tag: bytes) -> bytes:
    """Return the tag that says that the record with this hashed name was converted from an original."""
    return reference_tag(f"converted: {name_tag.hex()}")


def copy_tag(record_id: bytes) -> bytes:
    """Return the tag that says that a record is a shortened copy of the letter with this id."""
    return reference_tag(f"copy: {record_id.hex()}")


def visit_name(identifier: Mapping[str, Any]) -> str:
    """Return the name by which a header refers to a visit that its record gives only by number, as HL7 v2 does."""
    return f"Encounter?identifier={identifier.get('system', '')}|{identifier.get('value', '')}"


def is_untagged_original(header: HeaderFields) -> bool:
    """Return whether a header looks like that of an original from before 0.6.0, which names no converted records."""
    is_bare = not (header.resource_id or header.full_url or header.authors or header.period_start_ms)
    return (
        header.resource_type == "DocumentReference"
        and not header.related
        and (is_bare or header.resource_id.startswith(MESSAGE_ID_PREFIX))
    )


def with_part_tags(header: HeaderFields, resource: Mapping[str, Any]) -> HeaderFields:
    """Return a header that also names a resource's files and the records that were converted from it."""
    if header.resource_type == "Binary" and not header.related:
        return msgspec.structs.replace(header, related=(TAGGED,))
    if header.resource_type not in FILE_PATHS:
        return header
    urls = [url for url in select(resource, FILE_PATHS[header.resource_type]) if isinstance(url, str)]
    file_names = [
        name
        for url in (url.partition("/_history")[0] for url in urls)
        for name in (url, "/".join(url.split("/")[-2:]))
    ]
    is_original = ORIGINAL_TITLE in select(resource, "content.attachment.title")
    converted_names = select(resource, "context.related.reference") if is_original else ()
    converted_tags = [converted_tag(reference_tag(name)) for name in converted_names if isinstance(name, str)]
    tags = list(
        dict.fromkeys([*header.related, *map(file_tag, map(reference_tag, file_names)), *converted_tags])
    )
    if letter_name := original_of(resource):
        tags = list(dict.fromkeys([copy_tag(bytes.fromhex(letter_name.partition("/")[2])), *tags]))
    if converted_tags and len(tags) > REFERENCES_MAX > len(header.related):
        tags[REFERENCES_MAX - 1] = MORE_CONVERTED
    if not tags and not is_original and is_untagged_original(header):
        tags = [TAGGED]
    return msgspec.structs.replace(header, related=tuple(tags[:REFERENCES_MAX]))
