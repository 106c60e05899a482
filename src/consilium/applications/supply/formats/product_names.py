"""Read the names of products and suppliers from a table or from the master data of an EPCIS document."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final

from consilium.applications.supply.formats.epcis_json import Attribute
from consilium.applications.supply.formats.event_members import key_at
from consilium.applications.supply.model import gs1_keys
from consilium.formats import strict
from consilium.ledger.api import Refused

NAME_CHARS_MAX: Final = 200

_PRODUCT_NAMES: Final = ("regulatedProductName", "descriptionShort", "tradeItemDescription")
_PRODUCT_DETAILS: Final = ("strengthDescription", "dosageFormType", "netContentDescription")
_COLUMNS: Final = ("name", "strength", "form", "container")


def is_name_attribute(attribute: Attribute) -> bool:
    """Return whether a master data attribute is part of the name of a product, location or party."""
    key, name = key_at(attribute.subject), _local_name(attribute.name)
    if isinstance(key, gs1_keys.Product | gs1_keys.Lot):
        return name in _PRODUCT_NAMES + _PRODUCT_DETAILS and isinstance(attribute.value, str)
    return (
        isinstance(key, gs1_keys.Place | gs1_keys.Party)
        and name == "name"
        and isinstance(attribute.value, str)
    )


def from_master_data(attributes: Iterable[Attribute]) -> dict[str, str]:
    """Return the names that master data states, by GTIN or GLN."""
    fields_by_code: dict[str, dict[str, str]] = defaultdict(dict)
    for attribute in filter(is_name_attribute, attributes):
        key = key_at(attribute.subject)
        fields_by_code[getattr(key, "gtin", "") or getattr(key, "gln", "")].setdefault(
            _local_name(attribute.name), attribute.value
        )
    names = {}
    for code, values in fields_by_code.items():
        if name := next(
            (values[field_name] for field_name in ("name", *_PRODUCT_NAMES) if values.get(field_name)), ""
        ):
            names[code] = join_name([name, *(values.get(field_name, "") for field_name in _PRODUCT_DETAILS)])
    return names


def from_table(table: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    """Return the names in a table by GTIN and GLN, and report the rows that have neither.

    A number of up to 13 digits can be a GLN or a GTIN without its leading zero, so it is stored as both.
    """
    names: dict[str, str] = {}
    for code, row in table.items():
        name = join_name(row.get(column) or "" for column in _COLUMNS)
        try:
            gtin = gs1_keys.gtin(code)
        except Refused as refusal:
            strict.note(f"A row was skipped, because its code is not a GTIN or GLN: {refusal.detail}.")
            continue
        if name:
            names |= dict.fromkeys({gtin, gtin.removeprefix("0")}, name)
    return names


def join_name(parts: Iterable[str]) -> str:
    """Join the parts of a name with single spaces, and shorten the result to NAME_CHARS_MAX."""
    return " ".join(" ".join(parts).split())[:NAME_CHARS_MAX]


def _local_name(name: str) -> str:
    return re.split("[#/:]", name)[-1]
