"""Compare two people's demographics element by element, and find the vetoes against an automatic link."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from itertools import product
from typing import Final, Literal

from consilium.formats.patient_numbers import UNSTATED
from consilium.formats.person_matching import normalisation
from consilium.formats.person_matching.demographics import Address, Demographics, NationalNumber
from consilium.formats.person_matching.names import BIRTH_ORDER_WORDS, safe_variants
from consilium.formats.person_matching.normalisation import compact, date_parts, given_words, is_initial
from consilium.formats.person_matching.scoring import (
    GENERATION_YEARS,
    Level,
    NameWords,
    best_level,
    comparable_words,
    compare_dates,
    compare_family,
    compare_given,
    edit_distance,
)

Veto = Literal["number", "given name", "sex", "middle name", "birth order", "suffix", "age", "placeholder"]
_Words = tuple[str, ...]

SHORT_NAME_CHARS_MAX: Final = 2
"""In a name this short, such as Li or Wu, another character makes another name and not a typing error."""
LONG_PLACE_CHARS_MIN: Final = 12
"""The name of a street or a city of this length may have two typing errors, and a shorter one may have one."""
SIBLING_NUMBER_DISTANCE_MAX: Final = 2
"""Children who are registered together often get consecutive numbers, which look like a typing error."""
_UNCHECKED_SCHEMES: Final = ("us-ssn", "us-mbi", "pt-sns", "national-id", UNSTATED)
"""The schemes without a check digit, in which a mistyped number is still valid."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """The level of agreement of each element, and the vetoes. An element that either side lacks is `unknown`."""

    number: Level
    has_personal_number: bool
    """Whether an agreeing number is of a known scheme, so that no relative can rightly have it too."""
    given: Level
    family: Level
    birth_date: Level
    shares_contact: bool
    """Whether an address or a telephone number agrees."""
    shares_postal_code: bool
    has_swapped_names: bool
    """Whether the names agree only if one side's given and family names change places."""
    has_identical_given_names: bool
    """Whether the first and middle names agree in full, without a nickname or an omission."""
    vetoes: frozenset[Veto]


def compare(first: Demographics, second: Demographics) -> Comparison:
    """Compare two descriptions. Their order does not matter."""
    given_pairs = list(product(_given_names(first), _given_names(second)))
    given, family, has_swapped_names = _compare_names(first, second)
    number = _compare_numbers(first, second)
    dates = date_parts(first.birth_date), date_parts(second.birth_date)
    middle_name_pairs = [pair for pair in given_pairs if pair[0][1:] and pair[1][1:]]
    conflicts: dict[Veto, bool] = {
        "number": number == "different",
        "given name": given == "different",
        "sex": len({first.sex, second.sex} - {""}) == 2,
        "middle name": bool(middle_name_pairs)
        and all(_has_other_middle_name(*pair) for pair in middle_name_pairs),
        "birth order": len({_birth_order(first), _birth_order(second)} - {0}) == 2,
        "suffix": len({first.suffix, second.suffix} - {0}) == 2,
        "age": all(dates) and abs(int(dates[0][0]) - int(dates[1][0])) >= GENERATION_YEARS,
        "placeholder": has_placeholder_name(first) or has_placeholder_name(second),
    }
    return Comparison(
        number=number,
        has_personal_number=any(
            first_number.text == second_number.text
            and first_number.is_comparable_to(second_number)
            and {first_number.scheme, second_number.scheme} != {UNSTATED}
            for first_number, second_number in product(first.numbers, second.numbers)
        ),
        given=given,
        family=family,
        birth_date=_compare_birth_dates(*dates),
        shares_contact=not _telephones(first).isdisjoint(_telephones(second))
        or any(_is_same_address(*pair) for pair in product(first.addresses, second.addresses)),
        shares_postal_code=not _postal_codes(first).isdisjoint(_postal_codes(second)),
        has_swapped_names=has_swapped_names,
        has_identical_given_names=any("".join(pair[0]) == "".join(pair[1]) for pair in given_pairs),
        vetoes=frozenset(veto for veto, applies in conflicts.items() if applies),
    )


def has_placeholder_name(demographics: Demographics) -> bool:
    """Return whether the person is registered under an alias or as an unnamed newborn."""
    return any(normalisation.is_placeholder_name(name.given, name.family) for name in demographics.names[:1])


def has_same_given_name(first_given: str, second_given: str) -> bool:
    """Return whether two given names differ at most by a safe nickname, or by an omitted or shortened middle name."""
    first, second = given_words(first_given), given_words(second_given)
    if first == second:
        return True
    if any(normalisation.is_placeholder_name(given, "") for given in (first_given, second_given)):
        return False
    return _compare_given_names(first, second) == "same" and not _has_other_middle_name(first, second)


def family_names(demographics: Demographics) -> list[_Words]:
    """Return the words of each current and former family name."""
    return [words for name in demographics.names if (words := comparable_words(name.family))]


def _given_names(demographics: Demographics) -> list[_Words]:
    return [
        words
        for name in demographics.names
        if not name.is_former
        and (words := given_words(name.given))
        and not normalisation.is_placeholder_name(name.given, name.family)
    ]


def _compare_names(first: Demographics, second: Demographics) -> tuple[Level, Level, bool]:
    """Return the levels of the given and family names, and whether a clerk has swapped the two fields."""
    first_given, second_given = _given_names(first), _given_names(second)
    first_family, second_family = family_names(first), family_names(second)
    given = best_level(_compare_given_names(*pair) for pair in product(first_given, second_given))
    family = best_level(_compare_family_names(*pair) for pair in product(first_family, second_family))
    if given != "different" or family == "same":
        return given, family, False
    crossed_levels = {
        best_level(_compare_family_names(*pair) for pair in product(given_names, other_family_names))
        for given_names, other_family_names in ((first_given, second_family), (second_given, first_family))
    }
    if crossed_levels == {"same"}:
        return "same", "same", True
    if crossed_levels <= {"same", "close"}:
        return "close", "close", True
    return given, family, False


def _compare_given_names(first: _Words, second: _Words) -> Level:
    level = compare_given(NameWords(first, (), is_newborn=False), NameWords(second, (), is_newborn=False))
    if level == "unknown":
        return level
    if level == "same":
        return "close" if is_initial(first[0]) and is_initial(second[0]) else "same"
    if second[0] in safe_variants(first[0]):
        return "same"
    shorter, longer = sorted((first[0], second[0]), key=len)
    is_too_short = len(longer) <= SHORT_NAME_CHARS_MAX and not longer.startswith(shorter)
    return "different" if is_too_short else level


def _compare_family_names(first: _Words, second: _Words) -> Level:
    level = compare_family(first, second)
    is_too_short = max(len("".join(first)), len("".join(second))) <= SHORT_NAME_CHARS_MAX
    return "different" if level == "close" and is_too_short else level


def _has_other_middle_name(first: _Words, second: _Words) -> bool:
    if not (first[1:] and second[1:]) or "".join(first) == "".join(second):
        return False
    shorter, longer = sorted((first[1:], second[1:]), key=len)
    return not all(any(_is_same_middle_name(word, other_word) for other_word in longer) for word in shorter)


def _is_same_middle_name(first: str, second: str) -> bool:
    return first[0] == second[0] and (1 in (len(first), len(second)) or edit_distance(first, second) <= 1)


def _birth_order(demographics: Demographics) -> int:
    """Return the recorded birth order, or else the one in a placeholder such as "Baby Girl B"."""
    if demographics.birth_order or not has_placeholder_name(demographics):
        return demographics.birth_order
    words = comparable_words(demographics.names[0].given)
    return max((BIRTH_ORDER_WORDS.get(word, 0) for word in words), default=0)


def _compare_birth_dates(first: _Words, second: _Words) -> Level:
    level = compare_dates(first, second)
    if level == "different" and len(first) == len(second) == 3:
        # A system that stores a birth date as midnight shifts it by a day in another time zone.
        distance = date.fromisoformat("-".join(first)) - date.fromisoformat("-".join(second))
        return "close" if abs(distance.days) == 1 else level
    return "close" if level == "swapped" else level


def _compare_numbers(first: Demographics, second: Demographics) -> Level:
    """Compare the numbers within each scheme. A conflict in one scheme outweighs agreement in another."""
    levels_by_scheme: dict[frozenset[str], list[Level]] = {}
    for first_number, second_number in product(first.numbers, second.numbers):
        if first_number.is_comparable_to(second_number):
            level = _compare_number(first_number, second_number)
            schemes = frozenset((first_number.scheme, second_number.scheme))
            levels_by_scheme.setdefault(schemes, []).append(level)
    levels: list[Level] = [best_level(scheme_levels) for scheme_levels in levels_by_scheme.values()]
    return "different" if "different" in levels else best_level(levels)


def _compare_number(first: NationalNumber, second: NationalNumber) -> Level:
    if first.text == second.text:
        return "same"
    if any(number.scheme.endswith("-passport") for number in (first, second)):
        return "unknown"  # A renewed passport has a new number.
    is_consecutive = (
        first.text.isdecimal()
        and second.text.isdecimal()
        and abs(int(first.text) - int(second.text)) <= SIBLING_NUMBER_DISTANCE_MAX
    )
    is_unchecked = all(number.scheme.endswith(_UNCHECKED_SCHEMES) for number in (first, second))
    is_mistyped = is_unchecked and edit_distance(first.text, second.text) == 1
    return "close" if is_mistyped and not is_consecutive else "different"


def _telephones(demographics: Demographics) -> set[str]:
    return set(map(normalisation.telephone_digits, demographics.telephones)) - {""}


def _postal_codes(demographics: Demographics) -> set[str]:
    return {normalisation.postal_code(address.postal_code) for address in demographics.addresses} - {""}


def _is_same_address(first: Address, second: Address) -> bool:
    """Return whether the street agrees, with at least two of the house number, the postal code and the city."""
    code, other_code = (normalisation.postal_code(address.postal_code) for address in (first, second))
    # Two transposed characters are a typing error, whereas one other digit usually means the next district.
    has_same_code = bool(code) and sorted(code) == sorted(other_code) and edit_distance(code, other_code) <= 1
    has_same_city = _is_same_place(compact(first.city), compact(second.city))
    first_streets, second_streets = (
        list(filter(None, map(normalisation.street, address.lines))) for address in (first, second)
    )
    for first_street, second_street in product(first_streets, second_streets):
        house_number = first_street.house_number
        has_same_house = bool(house_number) and house_number == second_street.house_number
        if has_same_house + has_same_code + has_same_city >= 2 and _is_same_place(
            first_street.name, second_street.name
        ):
            return True
    return False


def _is_same_place(first: str, second: str) -> bool:
    errors_max = 2 if min(len(first), len(second)) >= LONG_PLACE_CHARS_MIN else 1
    return bool(first and second) and edit_distance(first, second) <= errors_max
