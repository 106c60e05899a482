"""The header fields that mark a record as the listing of a large record."""

from __future__ import annotations

from typing import Final

from consilium.client.crypto.envelope import HeaderFields

LISTING_TYPE: Final = "application/vnd.consilium.listing+json"
TYPE_PREFIX: Final = "ListingOf"


def described_type(header: HeaderFields) -> str:
    """Return a record's resource type. For a listing, return the type of the record that it describes."""
    return header.resource_type.removeprefix(TYPE_PREFIX if header.media_type == LISTING_TYPE else "")
