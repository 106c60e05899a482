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
    checked_text,
    gtin,
    number,
    quoted,
)

PRIMARY_IDENTIFIERS: Final = (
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


def collect_fields(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Collect fields by application identifier. Raises Refused `supply.bad_code` if one has two values."""
    fields: dict[str, str] = {}
    for identifier, value in pairs:
        if fields.setdefault(identifier, value) != value:
            raise BAD_CODE(f"({identifier}) has two values: {fields[identifier]!r} and {value!r}")
    return fields


def key_of(fields: Mapping[str, str]) -> Key:
    """Return the key that the fields identify, ignoring dates and weights.

    Raises Refused `supply.no_key`, `supply.bad_check_digit`, `supply.bad_code`, `supply.too_long`,
    `supply.too_short`.
    """
    if "01" in fields and "235" not in fields:
        product = gtin(fields["01"])
        if "21" in fields:
            return Pack(product, checked_text(fields["21"], SERIAL_CHARS_MAX, "serial number"))
        if "10" in fields:
            return Lot(product, checked_text(fields["10"], LOT_CHARS_MAX, "lot number"))
        return Product(product)
    if "00" in fields:
        return Case(number(fields["00"], SSCC_DIGITS, "SSCC"))
    if "414" in fields:
        extension = fields.get("254", "")
        return Place(
            number(fields["414"], GLN_DIGITS, "GLN"),
            checked_text(extension, PART_CHARS_MAX, "part") if extension else "",
        )
    if "417" in fields:
        return Party(number(fields["417"], GLN_DIGITS, "GLN"))
    primary_identifier = next(
        (identifier for identifier in PRIMARY_IDENTIFIERS if identifier in fields), None
    )
    if primary_identifier is None:
        raise NO_KEY(f"it has {', '.join(f'({identifier})' for identifier in fields) or 'nothing'} alone")
    return Other(
        "/".join(
            f"{identifier}/{quoted(fields[identifier])}"
            for identifier in (primary_identifier, "21", "8011", "235")
            if identifier in fields
        )
    )
