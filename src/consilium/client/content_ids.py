"""Recognise the records that charts do not list, from their ids alone.

A *content record* holds bytes that another record describes, such as a study's images. A *listing* holds a large
resource without its attachments' data. The last six bytes of their ids are a checksum of the others, so a chart skips
them without asking a custodian. `web/client/content-ids.ts` is this module's twin.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import Mapping
from typing import Final

CONTENT_URN: Final = "urn:consilium:content:"
"""A record names its content records with this prefix and their ids in hexadecimal. They are erased with it."""

_RANDOM_BYTES: Final = 10
_CHECKSUM_BYTES: Final = 6
_CONTENT: Final = b"consilium/content-id/1"
_LISTING: Final = b"consilium/listing-id/1"
_MOVE_MASK: Final = int.from_bytes(b"erasure-of-moved", "big")
_NAMED_CONTENT: Final = re.compile(CONTENT_URN.encode() + b"([0-9a-f]{32})")


def new_content_id() -> bytes:
    """Generate the id of a content record."""
    return with_checksum(_CONTENT, secrets.token_bytes(_RANDOM_BYTES))


def is_content(record_id: bytes) -> bool:
    """Return whether an id is that of a content record."""
    return record_id == with_checksum(_CONTENT, record_id)


def content_ids_in(payload: bytes) -> list[bytes]:
    """Return the content records that a record names."""
    record_ids = (bytes.fromhex(hex_id.decode()) for hex_id in _NAMED_CONTENT.findall(payload))
    return [record_id for record_id in dict.fromkeys(record_ids) if is_content(record_id)]


def with_copies(payload: bytes, copy_ids: Mapping[bytes, bytes]) -> bytes:
    """Return a record that names the copies of its content records. `copy_ids` has each copy by its source."""
    names = {source_id.hex().encode(): copy_id.hex().encode() for source_id, copy_id in copy_ids.items()}
    return _NAMED_CONTENT.sub(lambda match: CONTENT_URN.encode() + names.get(match[1], match[1]), payload)


def listing_id(record_id: bytes) -> bytes:
    """Return the id that a record's listing has, if there is one."""
    return with_checksum(_LISTING, record_id)


def is_listing(record_id: bytes) -> bool:
    """Return whether an id is that of a listing."""
    return record_id == listing_id(record_id)


def move_erasure_id(record_id: bytes) -> bytes:
    """Return the id under which an author requests the erasure of a record that it has copied to another place."""
    return (int.from_bytes(record_id, "big") ^ _MOVE_MASK).to_bytes(len(record_id), "big")


def with_checksum(tag: bytes, record_id: bytes) -> bytes:
    """Return an id whose last six bytes are replaced by a checksum of the others."""
    prefix = record_id[:_RANDOM_BYTES]
    return prefix + hashlib.sha256(tag + prefix).digest()[:_CHECKSUM_BYTES]
