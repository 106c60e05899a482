"""Score how alike two patients are, and derive the blocking keys by which an index finds the candidates.

Each field adds a weight for agreement or subtracts one for disagreement, as in the Fellegi-Sunter model, and an
unknown field adds nothing. The weights were tuned on synthetic data (`scripts/tooling/matching_accuracy.py`).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import product
from typing import Any, Final, Literal

from consilium.formats.person_matching.names import (
    NAMES_MAX,
    NEWBORN_WORDS,
    NO_NAMES,
    WORDS_MAX,
    formal_names,
    generation_of,
    without_generation,
    words_of,
)

Grade = Literal["probable", "possible", "none"]
Caution = Literal["", "twins", "junior"]
Level = Literal["same", "swapped", "close", "different", "unknown"]

KEYS_MAX: Final = 64
"""The most blocking keys that one patient has."""
CONTACTS_MAX: Final = 4
"""The most addresses, and the most telephone numbers and email addresses, that are compared per patient."""
PART_CHARS_MAX: Final = 128
NO_BIRTH_YEAR: Final = 1900
"""Birth years up to this one are placeholders for an unknown date."""

_WEIGHTS: Final[Mapping[str, Mapping[Level, float]]] = {
    "given": {"same": 7, "close": 5, "different": -3},
    "family": {"same": 8, "close": 6, "different": -3},
    "birthDate": {"same": 12, "swapped": 11, "close": 7, "different": -4},
    "gender": {"same": 0, "different": -3},
    "address": {"same": 14, "close": 7, "different": -1},
    "telecom": {"same": 10, "different": 0},
}
_POSSIBLE_WEIGHT: Final = 13
_PROBABLE_WEIGHT: Final = 24
_FULL_WEIGHT: Final = 40
_CLOSE_SIMILARITY: Final = 0.88
PHONE_DIGITS: Final = 7
GENERATION_YEARS: Final = 14


@dataclass(frozen=True, slots=True)
class Likeness:
    """The result of comparing two patients.

    The fields are `given`, `family`, `birthDate`, `gender`, `address` and `telecom`. A field that is only close, such
    as a nickname or a date with its day and month swapped, is listed as differing although it raises the score.
    """

    score: float
    """A number from 0 to 1 for ranking candidates. It is not a probability."""
    grade: Grade
    agreeing: tuple[str, ...]
    differing: tuple[str, ...]
    caution: Caution = ""
    """Says that the two may be twins, or a parent and a child of one name. Such a pair is never `probable`."""


@dataclass(frozen=True, slots=True)
class NameWords:
    """The comparable words of one name."""

    given: tuple[str, ...]
    family: tuple[str, ...]
    is_newborn: bool


@dataclass(frozen=True, slots=True)
class _Address:
    lines: tuple[str, ...]
    city: str
    postal_code: str


def likeness(first: Mapping[str, Any], second: Mapping[str, Any]) -> Likeness:
    """Compare two valid FHIR Patient resources. Identifiers are not evidence, and the order does not matter."""
    levels = _compare_names(_names(first), _names(second))
    levels["birthDate"] = compare_dates(birth_date_of(first), birth_date_of(second))
    levels["gender"] = _compare_sets(*({sex_of(patient)} - {""} for patient in (first, second)))
    levels["address"] = best_level(
        _compare_addresses(*pair) for pair in product(_addresses(first), _addresses(second))
    )
    levels["telecom"] = _compare_sets(_contacts(first), _contacts(second))
    weight = _weight(levels)
    if levels["address"] == levels["telecom"] == "same":  # A household shares both, so they count once.
        weight -= _WEIGHTS["telecom"]["same"]
    is_relative = levels["given"] == levels["birthDate"] == "different"
    grade: Grade = "none" if weight < _POSSIBLE_WEIGHT or is_relative else "possible"
    caution = "" if grade == "none" else _caution(first, second, levels)
    if (
        weight >= _PROBABLE_WEIGHT
        and not caution
        and "different" not in (levels["given"], levels["birthDate"])
    ):
        grade = "probable"
    return Likeness(
        round(min(max(weight / _FULL_WEIGHT, 0), 1), 3),
        grade,
        tuple(field for field, level in levels.items() if level == "same"),
        tuple(field for field, level in levels.items() if level not in ("same", "unknown")),
        caution,
    )


def candidate_keys(patient: Mapping[str, Any]) -> set[str]:
    """Return a patient's blocking keys. Two patients are worth comparing if they share one.

    The keys contain demographics, so an index protects and erases them like the names themselves.
    """
    keys: list[str] = []
    birth_date = birth_date_of(patient)
    if len(birth_date) == 3:
        keys.append(f"born:{birth_date[0]}-{'-'.join(sorted(birth_date[1:]))}")
    keys += (f"contact:{contact}" for contact in sorted(_contacts(patient)))
    addresses = _addresses(patient)
    keys += (f"home:{home.postal_code}:{line[:6]}" for home in addresses for line in home.lines[:1])
    for name in _names(patient):
        family_starts = [word[:4] for word in dict.fromkeys((*name.family[:1], *name.family[-1:]))]
        for given_name in name.given[:1]:
            if len(birth_date) == 3:
                keys.append(f"month:{birth_date[0]}-{birth_date[1]}:{given_name[:4]}")
            for spelling, family_start in product(sorted(formal_names(given_name)), family_starts):
                keys.append(f"name:{':'.join(sorted((spelling[:4], family_start)))}")
        for start in (*family_starts, *(word[:4] for word in name.given[:1])):
            keys += (f"code:{home.postal_code}:{start}" for home in addresses if home.postal_code)
            keys += (f"street:{line[:8]}:{start}" for home in addresses for line in home.lines[:1])
    return set(list(dict.fromkeys(keys))[:KEYS_MAX])


def birth_date_of(patient: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the known parts of the birth date: the year, the month and the day."""
    parts = tuple(str(patient.get("birthDate", "")).split("-"))
    return parts if parts[0].isdecimal() and int(parts[0]) > NO_BIRTH_YEAR else ()


def sex_of(patient: Mapping[str, Any]) -> str:
    """Return the administrative sex, or an empty string if it is unknown."""
    sex = patient.get("gender")
    return str(sex) if sex in ("female", "male", "other") else ""


def birth_order_of(patient: Mapping[str, Any]) -> int:
    """Return the patient's place in a multiple birth, or 0 if it is unknown."""
    return int(patient.get("multipleBirthInteger") or 0)


def _caution(first: Mapping[str, Any], second: Mapping[str, Any], levels: Mapping[str, Level]) -> Caution:
    birth_orders = {birth_order_of(first), birth_order_of(second)}
    if len(birth_orders - {0}) == 2:
        return "twins"
    generations = {generation_of(first), generation_of(second)}
    years = [int(date[0]) for date in (birth_date_of(first), birth_date_of(second)) if date]
    is_generation_apart = len(years) == 2 and abs(years[0] - years[1]) >= GENERATION_YEARS
    if levels["given"] in ("same", "close") and levels["family"] != "different":
        is_suffix_unexplained = len(generations) == 2 and levels["birthDate"] != "same"
        if len(generations - {0}) == 2 or is_suffix_unexplained or is_generation_apart:
            return "junior"
    is_one_household = levels["family"] != "different" or "same" in (levels["address"], levels["telecom"])
    if levels["birthDate"] in ("different", "unknown") or not is_one_household:
        return ""
    given_names = [{name.given for name in _names(patient)} for patient in (first, second)]
    has_other_middle_name = all(
        first_name[1:] and second_name[1:] and first_name[1][0] != second_name[1][0]
        for first_name, second_name in product(*given_names)
    )
    is_same_child = (
        levels["given"] == "same" and levels["gender"] != "different" and not has_other_middle_name
    )
    return "" if is_same_child else "twins"


def _weight(levels: Mapping[str, Level]) -> float:
    return sum(_WEIGHTS[field].get(level, 0) for field, level in levels.items())


def best_level(levels: Iterable[Level]) -> Level:
    """Return the level of the most similar pair among several comparisons."""
    order: tuple[Level, ...] = ("same", "close", "different", "unknown")
    return min(levels, key=order.index, default="unknown")


def _compare_names(first_names: list[NameWords], second_names: list[NameWords]) -> dict[str, Level]:
    """Return the levels of the most similar pair of names, also with the given and family names swapped."""
    comparisons: list[dict[str, Level]] = []
    for first, second in product(first_names, second_names):
        comparisons.append(
            {"given": compare_given(first, second), "family": compare_family(first.family, second.family)}
        )
        swapped = {compare_family(first.given, second.family), compare_family(first.family, second.given)}
        if swapped <= {"same", "close"}:
            comparisons.append({"given": "close", "family": "close"})
        elif "same" in swapped:
            comparisons.append({"given": "different", "family": "close"})
    unknown: dict[str, Level] = {"given": "unknown", "family": "unknown"}
    return max(comparisons, key=_weight, default=unknown)


def compare_given(first: NameWords, second: NameWords) -> Level:
    """Compare given names. A nickname, a short form, a middle name and a typing error are close."""
    if first.is_newborn or second.is_newborn or not (first.given and second.given):
        return "close" if first.is_newborn and first.given == second.given else "unknown"
    first_name, second_name = first.given[0], second.given[0]
    if first_name == second_name or "".join(first.given) == "".join(second.given):
        return "same"
    is_short_form = first_name.startswith(second_name) or second_name.startswith(first_name)
    is_middle_name = first_name in second.given or second_name in first.given
    is_nickname = first_name in formal_names(second_name) or second_name in formal_names(first_name)
    return (
        "close"
        if is_short_form or is_middle_name or is_nickname or _is_close(first_name, second_name)
        else "different"
    )


def compare_family(first: tuple[str, ...], second: tuple[str, ...]) -> Level:
    """Compare family names. A part of a double name and a typing error are close."""
    if not (first and second):
        return "unknown"
    first_name, second_name = "".join(first), "".join(second)
    if first_name == second_name:
        return "same"
    shares_a_word = any(len(word) > 3 and word in second for word in first)
    return "close" if shares_a_word or _is_close(first_name, second_name) else "different"


def compare_dates(first: tuple[str, ...], second: tuple[str, ...]) -> Level:
    """Compare dates that are split into year, month and day. One typing error is close."""
    if not (first and second):
        return "unknown"
    if len(first) < 3 or len(second) < 3:
        return "unknown" if first[: len(second)] == second[: len(first)] else "different"
    if first == second:
        return "same"
    is_swapped = first == (second[0], second[2], second[1])
    if is_swapped:
        return "swapped"
    return "close" if edit_distance("".join(first), "".join(second)) == 1 else "different"


def _compare_addresses(first: _Address, second: _Address) -> Level:
    has_same_street = any(_is_close(*lines) for lines in product(first.lines, second.lines))
    has_same_code = bool(first.postal_code) and first.postal_code == second.postal_code
    has_same_city = bool(first.city and second.city) and _is_close(first.city, second.city)
    if has_same_street:
        return "same" if has_same_code or has_same_city else "close"
    # A whole town shares a postal code, so it is no evidence without the street.
    return (
        "different" if first.lines and second.lines and not (has_same_code and has_same_city) else "unknown"
    )


def _compare_sets(first: set[str], second: set[str]) -> Level:
    if not (first and second):
        return "unknown"
    return "same" if first & second else "different"


def _is_close(first: str, second: str) -> bool:
    from rapidfuzz.distance import JaroWinkler

    return JaroWinkler.similarity(first, second) >= _CLOSE_SIMILARITY or edit_distance(first, second) <= 1


def edit_distance(first: str, second: str) -> int:
    """Count the insertions, deletions, substitutions and transpositions between two texts."""
    from rapidfuzz.distance import OSA

    return OSA.distance(first, second)


def _names(patient: Mapping[str, Any]) -> list[NameWords]:
    names = []
    for name in patient.get("name", [])[:NAMES_MAX]:
        given, family = (
            comparable_words(" ".join(filter(None, name.get("given", [])))),
            comparable_words(name.get("family")),
        )
        if not (given or family):
            family_text, comma, given_text = (name.get("text") or "").partition(",")
            words = comparable_words(family_text)
            given, family = (
                (comparable_words(given_text), words)
                if comma and comparable_words(given_text)
                else (words[:-1], words[-1:])
            )
        if given or family:
            names.append(NameWords(given, family, not NEWBORN_WORDS.keys().isdisjoint(given)))
    return names


def comparable_words(text: str | None) -> tuple[str, ...]:
    """Split a text into normalised words, without a final Jr and without words such as `unknown`."""
    words = without_generation(words_of((text or "")[:PART_CHARS_MAX]))
    return tuple(word for word in words[:WORDS_MAX] if word not in NO_NAMES)


def _addresses(patient: Mapping[str, Any]) -> list[_Address]:
    def compact(text: str | None) -> str:
        return "".join(comparable_words(text))

    return [
        _Address(
            tuple(filter(None, map(compact, address.get("line", [address.get("text")])[:CONTACTS_MAX]))),
            compact(address.get("city")),
            compact(address.get("postalCode")),
        )
        for address in patient.get("address", [])[:CONTACTS_MAX]
    ]


def _contacts(patient: Mapping[str, Any]) -> set[str]:
    """Return email addresses, and the last digits of telephone numbers, which omit the dialling prefix."""
    contacts = set()
    for contact in patient.get("telecom", [])[:CONTACTS_MAX]:
        value = (contact.get("value") or "")[:PART_CHARS_MAX].strip().casefold()
        digits = re.sub(r"\D", "", value)[-PHONE_DIGITS:]
        if "@" in value:
            contacts.add(value)
        elif len(digits) == PHONE_DIGITS and len(set(digits)) > 1:
            contacts.add(digits)
    return contacts
