"""Combine a code's fields, indexed by GS1 application identifier, into a key.

Source: GS1 General Specifications, chapter 3.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from consilium.applications.supply.errors import BAD_CODE, NO_KEY
from consilium.applications.supply.model.gs1_keys import (
    GLN_DIGITS,
    LOT_CHARS_MAX,
    PART_CHARS_MAX,
    SERIAL_CHARS_MAX,
    SSCC_DIGITS,
    Case,
    Key,
    Lot,
    Other,
    Pack,
    Party,
    Place,
    Product,
    gtin,
    number,
    quoted,
    written,
)

PRIMARY: Final = (
    "01",
    "00",
    "414",
    "417",
    "8006",
    "8010",
    "8017",
    "8018",
    "255",
    "253",
    "401",
    "402",
    "8003",
    "8004",
)
"""The application identifiers that are primary keys."""


def joined(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Collect fields by application identifier. Raises Refused `supply.bad_code` if one has two values."""
    found: dict[str, str] = {}
    for name, value in pairs:
        if found.setdefault(name, value) != value:
            raise BAD_CODE(f"({name}) has two values: {found[name]!r} and {value!r}")
    return found


def key_of(fields: Mapping[str, str]) -> Key:
    """Return the key that the fields identify, ignoring dates and weights.

    Raises Refused `supply.no_key`, `supply.bad_check_digit`, `supply.bad_code`, `supply.too_long`,
    `supply.too_short`.
    """
    if "01" in fields and "235" not in fields:
        product = gtin(fields["01"])
        if "21" in fields:
            return Pack(product, written(fields["21"], SERIAL_CHARS_MAX, "serial number"))
        if "10" in fields:
            return Lot(product, written(fields["10"], LOT_CHARS_MAX, "lot number"))
        return Product(product)
    if "00" in fields:
        return Case(number(fields["00"], SSCC_DIGITS, "SSCC"))
    if "414" in fields:
        part = fields.get("254", "")
        return Place(
            number(fields["414"], GLN_DIGITS, "GLN"), written(part, PART_CHARS_MAX, "part") if part else ""
        )
    if "417" in fields:
        return Party(number(fields["417"], GLN_DIGITS, "GLN"))
    primary = next((one for one in PRIMARY if one in fields), None)
    if primary is None:
        raise NO_KEY(f"it has {', '.join(f'({one})' for one in fields) or 'nothing'} alone")
    return Other(
        "/".join(f"{one}/{quoted(fields[one])}" for one in (primary, "21", "8011", "235") if one in fields)
    )
