"""Derive what an index stores for discovery: the keys that find a person, and the terms that measure a name's rarity.

A member that shares a key can read the query, so every key combines enough elements to exclude almost all strangers.
For example, a birth date alone is no key, but a birth date with a telephone number is one.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256
from itertools import product
from typing import Final

from consilium.formats.person_matching import normalisation
from consilium.formats.person_matching.demographics import Address, Demographics
from consilium.formats.person_matching.normalisation import Street, compact, formal_name, given_words
from consilium.ledger import codec

KEYS_MAX: Final = 12
NAME_START_CHARS: Final = 3
STREET_START_CHARS: Final = 5
NEW_YEAR: Final = ("01", "01")
"""The month and day that registrars enter when they know only the year of a birth."""
_DOMAIN: Final = "consilium/discovery-key/1"

_Key = tuple[str, ...]


def discovery_keys(demographics: Demographics) -> list[bytes]:
    """Return at most `KEYS_MAX` keys of 32 bytes, the most valuable first.

    Anyone can guess a key from the demographics, so it must go through the OPRF before it is stored or sent.
    """
    # A number's key omits the scheme, because one of two members may not know it. The comparison checks it.
    keys: list[_Key] = list(
        dict.fromkeys(("number", number.text) for number in demographics.numbers if number.text)
    )
    # Each kind gives its first key before any gives a second, so that former names cannot crowd out a kind.
    kinds = [list(dict.fromkeys(kind)) for kind in _keys_by_kind(demographics)]
    keys += (kind[rank] for rank in range(KEYS_MAX) for kind in kinds if rank < len(kind))
    return [sha256(codec.encode((_DOMAIN, *key))).digest() for key in keys[:KEYS_MAX]]


def name_terms(demographics: Demographics) -> set[str]:
    """Return the terms that an index counts, such as `given:mirela`, `family:dorvasel` and `postal:10027`."""
    names = _names(demographics)
    codes = (normalisation.postal_code(address.postal_code) for address in demographics.addresses)
    return {
        *(f"given:{given}" for given, _ in names if given),
        *(f"family:{family}" for _, family in names if family),
        *(f"postal:{code}" for code in codes if code),
    }


def _names(demographics: Demographics) -> list[tuple[str, str]]:
    """Return each first name with its family name. The current name completes a name that lacks either part."""
    names = [
        (formal_name("".join(given_words(name.given)[:1])), compact(name.family))
        for name in demographics.names
        if not normalisation.is_placeholder_name(name.given, name.family)
    ]
    return [(given or names[0][0], family or names[0][1]) for given, family in names]


def _street(address: Address) -> Street | None:
    """Return the first line that has a house number, or else the first line that names a street."""
    streets = filter(None, map(normalisation.street, address.lines))
    return min(streets, key=lambda street: not street.house_number, default=None)


def _keys_by_kind(demographics: Demographics) -> Iterator[list[_Key]]:
    names = [
        ("" if normalisation.is_initial(given) else given, family) for given, family in _names(demographics)
    ]
    # Sorting makes a key survive swapped given and family names, and a swapped day and month.
    full_names = [sorted(name) for name in names if all(name)]
    streets = list(filter(None, map(_street, demographics.addresses)))
    date = normalisation.date_parts(demographics.birth_date)
    if len(date) == 3:
        born = "-".join((date[0], *sorted(date[1:])))
        # Many strangers share 1 January, so that date needs whole names.
        is_estimated = date[1:] == NEW_YEAR
        name_chars = None if is_estimated else NAME_START_CHARS
        yield [("birth and names", born, *(part[:name_chars] for part in name)) for name in full_names]
        yield [
            ("birth and street", born, street.house_number, street.name[:STREET_START_CHARS])
            if street.house_number
            else ("birth and street", born, "", street.name)
            for street in streets
        ]
        telephones = filter(None, map(normalisation.telephone_digits, demographics.telephones))
        yield [("birth and telephone", born, digits) for digits in telephones]
        codes = [normalisation.postal_code(address.postal_code) for address in demographics.addresses]
        for part in () if is_estimated else (0, 1):
            yield [
                ("birth, postal code and name", born, code, name[part])
                for code, name in product(codes, names)
                if code and name[part]
            ]
    yield [
        ("names and street", *name, street.house_number, street.name[:STREET_START_CHARS])
        for street, name in product(streets, full_names)
    ]
