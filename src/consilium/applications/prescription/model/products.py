"""Decide whether a dispensed product is the ordered one, or a substitute that the prescriber allows.

The evidence is used in this order: a shared product code, the institution's drug table, and then the two names together
with the kind of substitution that the pharmacy declares.

Source: HL7 Terminology, the code system v3-substanceAdminSubstitution.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from consilium.applications.prescription.errors import SUBSTITUTION_FORBIDDEN
from consilium.applications.prescription.model import drug_names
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
    Substitution.GENERIC: "only a generic with the same ingredients, strength and form",
}
_SOLID_FORMS: Final = frozenset({"capsule", "tablet"})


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

    @property
    def strengths(self) -> set[drug_names.Strength]:
        """The strengths that the drug table gives, or else those in the name."""
        return drug_names.strengths((self.drug and self.drug.strength) or self.name)

    @property
    def form(self) -> str:
        """The text that states the dosage form: the name and the drug table's entry."""
        return f"{self.name} {self.drug.form}" if self.drug else self.name

    def __str__(self) -> str:
        return self.name or ", ".join(one.code for one in self.codes)


def require_permitted(
    ordered: Product,
    given: Product,
    allowed: Substitution,
    declared: Substitution | None,
    *,
    has_brands: bool,
) -> bool:
    """Check a dispensed product. Return whether it could be verified, or else is the pharmacist's responsibility.

    Args:
        ordered: The prescribed product.
        given: The dispensed product.
        allowed: The widest substitution that the prescription allows.
        declared: The substitution that the pharmacy declares, if any.
        has_brands: Whether pharmacies commonly dispense brands without declaring a substitution.

    Raises:
        Refused: `prescription.substitution_forbidden`.
    """
    is_same_code = _is_same(_product_codes(ordered), _product_codes(given))
    # A code may name only the ingredient, so a shared code does not outweigh another strength.
    if is_same_code and not _strengths_differ(ordered, given, is_lenient=True):
        return True
    is_equivalent = _is_equivalent(ordered, given, is_lenient=has_brands)
    has_other_name = bool(ordered.name and given.name) and not drug_names.agree(ordered.name, given.name)
    has_same_strength = not ordered.strengths.isdisjoint(given.strengths)
    may_be_brand = has_brands and has_same_strength
    is_suspect = is_equivalent is False or (is_equivalent is None and has_other_name and not may_be_brand)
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
    is_same_substance = bool(is_equivalent) or (bool(given.name) and not has_other_name)
    return is_same_substance and (has_same_strength or not ordered.strengths)


def _is_equivalent(ordered: Product, given: Product, *, is_lenient: bool) -> bool | None:
    """Return False if two products differ in substance, strength or form, and None if their substances are unknown.

    If `is_lenient`, one name may state further strengths, such as that of a salt, and capsules count as tablets.
    """
    if _strengths_differ(ordered, given, is_lenient) or _forms_differ(ordered, given, is_lenient):
        return False
    ingredients = [_ingredients(one) for one in (ordered, given)]
    if all(ingredients):
        return ingredients[0] == ingredients[1]
    wanted, named = drug_names.substances(ordered.name), drug_names.substances(given.name)
    if wanted and not named <= wanted:
        return False
    return _is_same(_substance_codes(ordered), _substance_codes(given))


def _strengths_differ(ordered: Product, given: Product, is_lenient: bool) -> bool:
    ones, others = ordered.strengths, given.strengths
    masses = [{one for one in some if one[1].startswith("mg/")} for some in (ones, others)]
    if all(masses):
        ones, others = masses
    elif {unit for _, unit in ones}.isdisjoint(unit for _, unit in others):
        return False
    return not (ones <= others or others <= ones) if is_lenient else ones != others


def _forms_differ(ordered: Product, given: Product, is_lenient: bool) -> bool:
    ones, others = drug_names.forms(ordered.form), drug_names.forms(given.form)
    if is_lenient and not ones.isdisjoint(_SOLID_FORMS):
        ones |= _SOLID_FORMS
    if not (ones and others):
        return False
    if not (ones <= others or others <= ones):
        return True
    # A brand name often implies a modified release without stating it.
    is_comparable = drug_names.start_alike(ordered.name, given.name)
    is_slow = [drug_names.is_modified_release(one.form) for one in (ordered, given)]
    return is_comparable and is_slow[0] != is_slow[1]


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
