"""Parse GS1 Digital Links: URLs on any domain that contain a GS1 code.

Source: GS1 Digital Link URI Syntax 1.4.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote

from consilium.applications.supply.errors import BAD_CODE, COMPRESSED_LINK, NO_KEY
from consilium.applications.supply.formats.gs1_fields import PRIMARY_IDENTIFIERS, collect_fields

_IDENTIFIERS_BY_SHORT_NAME: Final = {
    "gtin": "01",
    "sscc": "00",
    "gln": "414",
    "party": "417",
    "itip": "8006",
    "cpid": "8010",
    "gsrnp": "8017",
    "gsrn": "8018",
    "gcn": "255",
    "gdti": "253",
    "ginc": "401",
    "gsin": "402",
    "grai": "8003",
    "giai": "8004",
    "cpv": "22",
    "lot": "10",
    "ser": "21",
    "glnx": "254",
    "cpsn": "8011",
    "tpx": "235",
}
"""The short names that the first edition of the standard used in place of application identifiers."""
_LINK: Final = re.compile(r"https?://[^/?#\s]+(/[^?#]*)?(?:\?([^#]*))?(?:#.*)?", re.IGNORECASE | re.DOTALL)
_COMPRESSED: Final = re.compile(r"(?=.*[a-z])(?=.*[A-Z])(?=.*[0-9])[A-Za-z0-9_-]{10,}")


def link_fields(url: str) -> dict[str, str]:
    """Return a GS1 Digital Link's fields by application identifier.

    Raises Refused `supply.no_key`, `supply.compressed_link`, `supply.bad_code`.
    """
    link = _LINK.fullmatch(url)
    if link is None:
        raise BAD_CODE(f"{url[:80]!r} is not a web address")
    segments = [segment for segment in (link[1] or "").split("/") if segment]
    coded_segments = [_IDENTIFIERS_BY_SHORT_NAME.get(segment.lower(), segment) for segment in segments]
    key_index = next(
        (
            i
            for i, segment in enumerate(coded_segments)
            if segment in PRIMARY_IDENTIFIERS and (len(segments) - i) % 2 == 0
        ),
        None,
    )
    if key_index is None:
        if segments and _COMPRESSED.fullmatch(segments[-1]):
            raise COMPRESSED_LINK(url[:200])
        raise NO_KEY(f"{url[:200]} is not a GS1 Digital Link")
    pairs = list(zip(coded_segments[key_index::2], segments[key_index + 1 :: 2], strict=True))
    if any(not identifier.isdigit() for identifier, _ in pairs):
        raise BAD_CODE(
            f"{url[:200]}: the key must be followed by pairs of application identifiers and values"
        )
    for parameter in re.split("[&;]", link[2] or ""):
        name, _, value = parameter.partition("=")
        if name.isdigit() and value:
            pairs.append((name, value))
    return collect_fields((name, unquote(value)) for name, value in pairs)
