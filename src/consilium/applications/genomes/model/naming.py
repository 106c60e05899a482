"""The names by which custodians and readers recognise the records of a genome. They are in the encrypted headers."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

LABEL_PREFIX: Final = "gene:"

_URL: Final = re.compile(r"urn:consilium:genome:([0-9a-f]{32}):region:([A-Za-z0-9._-]+)")


class RegionName(NamedTuple):
    """The name of a region's record. `genome` identifies the import, and is also the id of the record with the variants
    outside all regions.
    """

    genome: bytes
    region: str

    @property
    def url(self) -> str:
        """The `full_url` in the record's header."""
        return f"urn:consilium:genome:{self.genome.hex()}:region:{self.region}"


def region_name(url: str) -> RegionName | None:
    """Parse a header's `full_url`. Return None if the record is not a region of a genome."""
    match = _URL.fullmatch(url)
    return RegionName(bytes.fromhex(match[1]), match[2]) if match else None


def label_of(region: str) -> str:
    """Return the label that a record must have for a consent to this region to cover it."""
    return f"{LABEL_PREFIX}{region}"
