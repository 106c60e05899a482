"""Read the substances, strengths and dosage form from a medication's name, in English or German.

A name is weaker evidence than a drug table. Each function returns nothing for a name that it does not understand.
"""

from __future__ import annotations

import re
from fractions import Fraction
from typing import Final

Strength = tuple[Fraction, str]

_NUMBER: Final = r"(?:[0-9]{1,9}(?:[.,][0-9]{1,6}){0,2}|(?<![^\W\d])\.[0-9]{1,6})"
_STRENGTH: Final = re.compile(
    rf"({_NUMBER}(?:[/-]{_NUMBER}){{0,3}}) ?"
    r"(%|(?:mg|g|mcg|ug|μg|mi[ck]rogramm?s?|units?|unt|iu|i\.? ?e|meq|mmol)\b)"
    r"(?: ?/ ?([1-9][0-9]{0,5})? ?(ml)\b)?"
)
_THOUSANDS: Final = re.compile(r"[1-9][0-9]{0,2}(?:[.,][0-9]{3}){2}|[1-9][0-9]{0,2}[.,][0-9]00")
_WORD: Final = re.compile(r"[^\W\d_]{3,}")
_SALTS: Final = frozenset({"calcium", "hcl", "hydrochlorid", "potassium", "sodium"})
_SUBSTANCE: Final = re.compile(
    r".*(?:vastatin|pril|sartan|olol|dilol|dipin|semid|tiacid|farin|xaban|gatran|grel|formin|gliptin|gliflocin"
    r"|glutid|pracol|tidin|setron|cillin|tromicin|oxacin|ciclin|conacol|nidacol|clovir|acepam|acolam|pidem"
    r"|oxetin|sertralin|lopram|faxin|triptilin|triptan|apin|peridon|codon|morfin|morfon|tramadol|metadon|tanil"
    r"|profen|fenac|coxib|oxicam|nisolon|nison|metason|tiroxin|trexat|purinol|pentin|gabalin|goxin|daron"
    r"|lukast|afil|tinib)"
)
"""Common endings of nonproprietary names, in the spelling that `_normalise_spelling` produces."""
_SPELLING: Final = str.maketrans("yz", "ic")
_FORMS: Final = {
    form: re.compile(pattern)
    for form, pattern in {
        "tablet": r"tablet|caplet|\b(?:tabs?|tabl|tbl|fta|ret)\b",
        "capsule": r"capsule|kapsel|\b(?:caps?|kap|hkp|wka|rek)\b",
        "liquid": r"oral (?:solution|suspension|liquid)|syrup|elixir|saft\b|zum einnehmen",
        "injection": r"inje[ck]t|infusion|(?<!oral )syringe|spritze",
        "patch": r"patch|pflaster|transdermal",
        "cream": r"cream|creme",
        "ointment": r"ointment|salbe",
        "suppository": r"supposit|zäpfchen",
        "eye": r"\beye\b|ophthalmic|augen",
        "ear": r"\bear\b|\botic\b|ohren",
        "nasal": r"nasal|nasen",
        "inhaled": r"inhal|nebuli",
    }.items()
}
_MODIFIED_RELEASE: Final = re.compile(
    r"(?:modified|extended|prolonged|sustained|controlled)[- ]release|retard|\b(?:er|xr|xl|sr|cr|mr|ret|rek)\b"
)


def strengths(name: str) -> set[Strength]:
    """Return the strengths in a name. Masses are in milligrams, and concentrations are per millilitre."""
    parsed_strengths = set()
    for numbers, unit, volume, volume_unit in _STRENGTH.findall(name.casefold()):
        if unit == "g" and "%" in name:
            continue  # This is the size of the tube.
        factor, base_unit = _base_unit(unit)
        for number in filter(None, map(_number, re.split("[/-]", numbers))):
            parsed_strengths.add((number * factor / int(volume or 1), f"{base_unit}/{volume_unit}"))
    return parsed_strengths


def substances(name: str) -> set[str]:
    """Return the words of a name that end like a nonproprietary drug name, with normalised spelling. Most brand names
    have none.
    """
    return {word for word in map(_normalise_spelling, _words(name)) if _SUBSTANCE.fullmatch(word)}


def forms(name: str) -> set[str]:
    """Return the dosage forms and routes that a name states."""
    return {form for form, pattern in _FORMS.items() if pattern.search(name.casefold())}


def is_modified_release(name: str) -> bool:
    """Return whether a name states that the product releases its substance slowly."""
    return _MODIFIED_RELEASE.search(name.casefold()) is not None


def start_alike(name: str, other_name: str) -> bool:
    """Return whether two names have the same first word."""
    return _words(name)[:1] == _words(other_name)[:1]


def agree(ordered_name: str, dispensed_name: str) -> bool:
    """Return whether the dispensed product's name contains the words that precede the strength in the ordered product's
    name.
    """
    before_strength = re.split(r"[0-9,(]", ordered_name, maxsplit=1)[0]
    words = _words(before_strength) or _words(ordered_name)
    if before_strength == ordered_name:
        words = words[:1]
    return set(words[:1]) | (set(words) - _SALTS) <= set(_words(dispensed_name))


def _base_unit(unit: str) -> tuple[Fraction, str]:
    if unit in ("%", "meq", "mmol"):
        return Fraction(1), unit
    if unit.startswith(("un", "i")):
        return Fraction(1), "unit"
    return {"mg": Fraction(1), "g": Fraction(1_000)}.get(unit, Fraction(1, 1_000)), "mg"


def _number(text: str) -> Fraction | None:
    if _THOUSANDS.fullmatch(text):
        return Fraction(re.sub("[.,]", "", text))
    text = text.replace(",", ".")
    return Fraction(text) if text.count(".") <= 1 else None


def _words(name: str) -> list[str]:
    return [word.removesuffix("e") for word in _WORD.findall(name.casefold())]


def _normalise_spelling(word: str) -> str:
    return word.replace("ph", "f").replace("th", "t").translate(_SPELLING)
