"""Decide whether a dispensed product is the ordered one, or a substitute that the prescriber allows.

The evidence is used in this order: a shared product code, the institution's drug table, and then the two names together
with the kind of substitution that the pharmacy declares.

Source: HL7 Terminology, the code system v3-substanceAdminSubstitution.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from fractions import Fraction
from typing import Final

from consilium.applications.prescription.errors import SUBSTITUTION_FORBIDDEN
from consilium.formats import terminology


class Substitution(IntEnum):
    """A kind of substitution. The kinds are ordered from the narrowest to the widest."""

    NONE = 0
    GENERIC = 1
    EQUIVALENT = 2
    """The general code, which covers both a generic and a therapeutic alternative."""
    THERAPEUTIC = 3


SUBSTITUTION_CODES: Final = {
    "N": Substitution.NONE,
    **dict.fromkeys(("EC", "BC", "G"), Substitution.GENERIC),
    **dict.fromkeys(("E", "F"), Substitution.EQUIVALENT),
    **dict.fromkeys(("TE", "TB", "TG"), Substitution.THERAPEUTIC),
}

_ALLOWED: Final = {
    Substitution.NONE: "no substitution",
    Substitution.GENERIC: "only a generic with the same ingredients and strength",
}
_STRENGTH: Final = re.compile(
    r"([0-9]{1,9}(?:[.,][0-9]{1,6})?) ?(mg|g|mcg|ug|μg|micrograms?)\b(?: ?/ ?([1-9][0-9]{0,5})? ?(ml)\b)?"
)
_MILLIGRAMS: Final = {"mg": Fraction(1), "g": Fraction(1_000)}
_WORD: Final = re.compile(r"[^\W\d_]{3,}")
_SALTS: Final = frozenset({"calcium", "hcl", "hydrochlorid", "potassium", "sodium"})


@dataclass(frozen=True, slots=True)
class Product:
    """A product's name, its codes, and its row in the institution's drug table, if there is one."""

    name: str
    codes: tuple[terminology.Code, ...]
    drug: terminology.Drug | None = None

    @classmethod
    def of(cls, name: str, codes: Sequence[str], tables: terminology.Tables) -> Product:
        """Look up a product whose codes are written as `system|code`."""
        parsed = tuple(map(terminology.Code.parse, codes))
        drug = tables.drug(parsed)
        return cls(name or (drug.name if drug else ""), parsed, drug)

    def __str__(self) -> str:
        return self.name or ", ".join(one.code for one in self.codes)


def require_permitted(
    ordered: Product,
    given: Product,
    allowed: Substitution,
    declared: Substitution | None,
    *,
    compare_names: bool,
) -> bool:
    """Check a dispensed product. Return whether it could be verified, or else is the pharmacist's responsibility.

    Args:
        ordered: The prescribed product.
        given: The dispensed product.
        allowed: The widest substitution that the prescription allows.
        declared: The substitution that the pharmacy declares, if any.
        compare_names: False if pharmacies commonly dispense brands without declaring a substitution.

    Raises:
        Refused: `prescription.substitution_forbidden`.
    """
    is_same_code = _is_same(_product_codes(ordered), _product_codes(given))
    if is_same_code:
        return True
    is_equivalent = _is_equivalent(ordered, given, compare_names)
    has_other_name = bool(ordered.name and given.name) and not _names_agree(ordered, given)
    is_suspect = is_equivalent is False or (is_equivalent is None and compare_names and has_other_name)
    needed = declared or Substitution.NONE
    if needed is Substitution.EQUIVALENT and not is_suspect:
        needed = Substitution.GENERIC
    if is_equivalent is False:
        needed = Substitution.THERAPEUTIC
    elif is_same_code is False or is_suspect:
        needed = max(needed, Substitution.GENERIC)
    if allowed in _ALLOWED and needed > allowed:
        names = (
            (given, ordered)
            if given.name
            else (given, f"{ordered} ({', '.join(c.code for c in ordered.codes)})")
        )
        raise SUBSTITUTION_FORBIDDEN(
            f"{names[0]} instead of {names[1]}: the prescription allows {_ALLOWED[allowed]}"
        )
    if is_suspect and not declared:
        raise SUBSTITUTION_FORBIDDEN(
            f"{given} instead of {ordered}, and the dispense declares no substitution. If the product is a permitted "
            "substitute, give its kind in MedicationDispense.substitution.type"
        )
    return bool(is_equivalent) or (bool(given.name) and not has_other_name)


def _is_equivalent(ordered: Product, given: Product, compare_names: bool) -> bool | None:
    """Return whether two products have the same substances and strength, or None if that is unknown."""
    strengths = [
        _strengths((one.drug and one.drug.strength) or (one.name if compare_names else ""))
        for one in (ordered, given)
    ]
    if all(strengths) and strengths[0] != strengths[1]:
        return False
    ingredients = [_ingredients(one) for one in (ordered, given)]
    if all(ingredients):
        return ingredients[0] == ingredients[1]
    return _is_same(_substance_codes(ordered), _substance_codes(given))


def _is_same(ones: Sequence[terminology.Code], others: Sequence[terminology.Code]) -> bool | None:
    """Return whether two lists of codes share a code, or None if they have no system in common."""
    if any(one.is_a(other) for one in others for other in ones):
        return True
    systems = [{form.system for code in codes for form in code.forms()} for codes in (ones, others)]
    return False if systems[0] & systems[1] else None


def _product_codes(product: Product) -> list[terminology.Code]:
    """Return the codes that identify a product. An ATC code says nothing about its strength or form."""
    return [one for one in product.codes if one.system != terminology.ATC]


def _substance_codes(product: Product) -> list[terminology.Code]:
    listed = (terminology.Code.of("atc", one) for one in (product.drug.atc if product.drug else ()))
    return [*(one for one in product.codes if one.system == terminology.ATC), *listed]


def _ingredients(product: Product) -> set[str]:
    listed = product.drug.ingredients if product.drug else ()
    return {str(terminology.Code.parse(one)) if "|" in one else one.strip().casefold() for one in listed}


def _strengths(name: str) -> set[tuple[Fraction, str]]:
    """Return the strengths in a name, in milligrams or milligrams per millilitre."""
    return {
        (
            Fraction(value.replace(",", ".")) * _MILLIGRAMS.get(unit, Fraction(1, 1_000)) / int(volume or 1),
            per,
        )
        for value, unit, volume, per in _STRENGTH.findall(name.casefold())
    }


def _names_agree(ordered: Product, given: Product) -> bool:
    """Return whether the dispensed product's name has the words that precede the strength in the ordered one."""
    before_strength = re.split(r"[0-9,(]", ordered.name, maxsplit=1)[0]
    words = _words(before_strength) or _words(ordered.name)
    if before_strength == ordered.name:
        words = words[:1]
    return set(words[:1]) | (set(words) - _SALTS) <= set(_words(given.name))


def _words(name: str) -> list[str]:
    return [one.removesuffix("e") for one in _WORD.findall(name.casefold())]
