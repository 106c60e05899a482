"""Merge the versions and the sources of one person's demographics.

For example, when Ava Lund becomes Ava Berg, Lund stays as a former family name. When a clerk corrects Ava to Eva,
nothing of the name Ava stays, because it may belong to her twin.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from consilium.formats.person_matching.comparison import has_placeholder_name, has_same_given_name
from consilium.formats.person_matching.demographics import (
    Address,
    Demographics,
    NationalNumber,
    PersonName,
    bounded,
)
from consilium.formats.person_matching.normalisation import date_parts, is_placeholder_name


def updated(earlier: Demographics, later: Demographics) -> Demographics:
    """Apply a later version of one registration. An element that the later version lacks keeps its value.

    An earlier address stays as a former one, and so does an earlier family name if the given name is unchanged.
    A replaced given name, birth date or number never stays.
    """
    current_names = [name for name in later.names if not name.is_former]
    if not current_names:
        return _merged(earlier, later, (*later.names, *earlier.names))
    earlier_name = next((name for name in earlier.names if not name.is_former), PersonName())
    first_name = current_names[0]
    if not is_placeholder_name(first_name.given, first_name.family):
        first_name = PersonName(
            first_name.given or earlier_name.given, first_name.family or earlier_name.family
        )
    names = [first_name, *(name for name in later.names if name != current_names[0])]
    if not _replaces_given_name(earlier, later):
        names += (PersonName("", name.family, is_former=True) for name in _real_names(earlier))
    return _merged(earlier, later, names)


def combined(parts: Sequence[Demographics]) -> Demographics:
    """Merge the registrations of one person from several sources, oldest first. The newest wins a conflict.

    A part without a given name and a birth date holds answers from reception. Its family name and address are
    added as former ones, and replace nothing.
    """
    person = Demographics()
    for part in parts:
        has_given_name = any(name.given and not name.is_former for name in _real_names(part))
        if has_given_name:
            is_renamed = _replaces_given_name(person, part)
            earlier_names = (
                replace(name, is_former=name.is_former or is_renamed) for name in _real_names(person)
            )
            names = [*part.names, *earlier_names]
        elif any(not name.is_former for name in person.names):
            added_names = (replace(name, is_former=True) for name in _real_names(part))
            names = [*person.names[:1], *added_names, *person.names[1:]]
        else:
            names = [*part.names, *person.names]
        is_answer = not (has_given_name or part.birth_date) and bool(person.addresses)
        addresses = _as_former(part.addresses) if is_answer else part.addresses
        # The birth date of an unidentified patient is an estimate, so it replaces no other.
        birth_date = "" if has_placeholder_name(part) and person.birth_date else part.birth_date
        telephones = (*part.telephones, *person.telephones)
        addition = replace(part, birth_date=birth_date, addresses=addresses, telephones=telephones)
        person = _merged(person, addition, names)
    return person


def changes_identity(earlier: Demographics, later: Demographics) -> bool:
    """Return whether a later version replaces the given name, the birth date, the sex or a national number."""
    dates = date_parts(earlier.birth_date), date_parts(later.birth_date)
    return (
        _replaces_given_name(earlier, later)
        or any(earlier_part != later_part for earlier_part, later_part in zip(*dates, strict=False))
        or len({earlier.sex, later.sex} - {""}) == 2
        or any(_is_replaced(number, later) for number in earlier.numbers)
    )


def _replaces_given_name(earlier: Demographics, later: Demographics) -> bool:
    earlier_given, later_given = (
        next((name.given for name in version.names if name.given and not name.is_former), "")
        for version in (earlier, later)
    )
    return bool(earlier_given and later_given) and not has_same_given_name(earlier_given, later_given)


def _is_replaced(number: NationalNumber, later: Demographics) -> bool:
    later_texts = [other.text for other in later.numbers if number.is_comparable_to(other)]
    return bool(later_texts) and number.text not in later_texts


def _real_names(demographics: Demographics) -> list[PersonName]:
    return [name for name in demographics.names if not is_placeholder_name(name.given, name.family)]


def _as_former(addresses: Sequence[Address]) -> tuple[Address, ...]:
    return tuple(replace(address, is_former=True) for address in addresses)


def _merged(earlier: Demographics, later: Demographics, names: Sequence[PersonName]) -> Demographics:
    has_current_address = any(not address.is_former for address in later.addresses)
    earlier_addresses = _as_former(earlier.addresses) if has_current_address else earlier.addresses
    adds_no_date = earlier.birth_date.startswith(later.birth_date)
    return bounded(
        Demographics(
            names=tuple(names),
            birth_date=earlier.birth_date if adds_no_date else later.birth_date,
            sex=later.sex or earlier.sex,
            birth_order=later.birth_order or earlier.birth_order,
            is_multiple_birth=later.is_multiple_birth or earlier.is_multiple_birth,
            suffix=later.suffix or earlier.suffix,
            addresses=(*later.addresses, *earlier_addresses),
            telephones=later.telephones or earlier.telephones,
            numbers=(
                *later.numbers,
                *(number for number in earlier.numbers if not _is_replaced(number, later)),
            ),
        )
    )
