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
        parsed_codes = tuple(map(terminology.Code.parse, codes))
        drug = tables.drug(parsed_codes)
        return cls(name or (drug.name if drug else ""), parsed_codes, drug)

    @property
    def strengths(self) -> set[drug_names.Strength]:
        """The strengths that the drug table gives, or else those in the name."""
        return drug_names.strengths((self.drug and self.drug.strength) or self.name)

    @property
    def form(self) -> str:
        """The text that states the dosage form: the name and the drug table's entry."""
        return f"{self.name} {self.drug.form}" if self.drug else self.name

    def __str__(self) -> str:
        return self.name or ", ".join(code.code for code in self.codes)


def require_permitted(
    ordered: Product,
    dispensed: Product,
    allowed_substitution: Substitution,
    declared_substitution: Substitution | None,
    *,
    has_brands: bool,
) -> bool:
    """Check that a dispensed product is the ordered one or a permitted substitute. Return True if that could be
    verified, and False if the pharmacist must verify it.

    Args:
        ordered: The prescribed product.
        dispensed: The dispensed product.
        allowed_substitution: The widest substitution that the prescription allows.
        declared_substitution: The substitution that the pharmacy declares, if any.
        has_brands: Whether pharmacies commonly dispense brands without declaring a substitution.

    Raises:
        Refused: `prescription.substitution_forbidden`.
    """
    is_same_code = _is_same(_product_codes(ordered), _product_codes(dispensed))
    # A code may name only the ingredient, so a shared code does not outweigh another strength.
    if is_same_code and not _strengths_differ(ordered, dispensed, is_lenient=True):
        return True
    is_equivalent = _is_equivalent(ordered, dispensed, is_lenient=has_brands)
    has_other_name = bool(ordered.name and dispensed.name) and not drug_names.agree(
        ordered.name, dispensed.name
    )
    has_same_strength = not ordered.strengths.isdisjoint(dispensed.strengths)
    may_be_brand = has_brands and has_same_strength
    is_suspect = is_equivalent is False or (is_equivalent is None and has_other_name and not may_be_brand)
    needed_substitution = declared_substitution or Substitution.NONE
    if needed_substitution is Substitution.EQUIVALENT and not is_suspect:
        needed_substitution = Substitution.GENERIC
    if is_equivalent is False:
        needed_substitution = Substitution.THERAPEUTIC
    elif is_same_code is False or is_suspect:
        needed_substitution = max(needed_substitution, Substitution.GENERIC)
    if allowed_substitution in _ALLOWED and needed_substitution > allowed_substitution:
        product_labels = (
            (dispensed, ordered)
            if dispensed.name
            else (dispensed, f"{ordered} ({', '.join(code.code for code in ordered.codes)})")
        )
        raise SUBSTITUTION_FORBIDDEN(
            f"{product_labels[0]} instead of {product_labels[1]}: "
            f"the prescription allows {_ALLOWED[allowed_substitution]}"
        )
    if is_suspect and not declared_substitution:
        raise SUBSTITUTION_FORBIDDEN(
            f"{dispensed} instead of {ordered}, and the dispense declares no substitution. "
            "If the product is a permitted substitute, give its kind in MedicationDispense.substitution.type"
        )
    is_same_substance = bool(is_equivalent) or (bool(dispensed.name) and not has_other_name)
    return is_same_substance and (has_same_strength or not ordered.strengths)


def _is_equivalent(ordered: Product, dispensed: Product, *, is_lenient: bool) -> bool | None:
    """Return False if two products differ in substance, strength or form, and None if their substances are unknown.

    If `is_lenient`, one name may state further strengths, such as that of a salt, and capsules count as tablets.
    """
    if _strengths_differ(ordered, dispensed, is_lenient) or _forms_differ(ordered, dispensed, is_lenient):
        return False
    ingredients = [_ingredients(product) for product in (ordered, dispensed)]
    if all(ingredients):
        return ingredients[0] == ingredients[1]
    ordered_substances, dispensed_substances = (
        drug_names.substances(ordered.name),
        drug_names.substances(dispensed.name),
    )
    if ordered_substances and not dispensed_substances <= ordered_substances:
        return False
    return _is_same(_substance_codes(ordered), _substance_codes(dispensed))


def _strengths_differ(ordered: Product, dispensed: Product, is_lenient: bool) -> bool:
    ordered_strengths, dispensed_strengths = ordered.strengths, dispensed.strengths
    masses = [
        {strength for strength in strengths if strength[1].startswith("mg/")}
        for strengths in (ordered_strengths, dispensed_strengths)
    ]
    if all(masses):
        ordered_strengths, dispensed_strengths = masses
    elif {unit for _, unit in ordered_strengths}.isdisjoint(unit for _, unit in dispensed_strengths):
        return False
    return (
        not (ordered_strengths <= dispensed_strengths or dispensed_strengths <= ordered_strengths)
        if is_lenient
        else ordered_strengths != dispensed_strengths
    )


def _forms_differ(ordered: Product, dispensed: Product, is_lenient: bool) -> bool:
    ordered_forms, dispensed_forms = drug_names.forms(ordered.form), drug_names.forms(dispensed.form)
    if is_lenient and not ordered_forms.isdisjoint(_SOLID_FORMS):
        ordered_forms |= _SOLID_FORMS
    if not (ordered_forms and dispensed_forms):
        return False
    if not (ordered_forms <= dispensed_forms or dispensed_forms <= ordered_forms):
        return True
    # A brand name often implies a modified release without stating it.
    is_comparable = drug_names.start_alike(ordered.name, dispensed.name)
    is_modified_release = [drug_names.is_modified_release(product.form) for product in (ordered, dispensed)]
    return is_comparable and is_modified_release[0] != is_modified_release[1]


def _is_same(
    first_codes: Sequence[terminology.Code], second_codes: Sequence[terminology.Code]
) -> bool | None:
    """Return whether two lists of codes share a code, or None if they have no system in common."""
    if any(second_code.is_a(first_code) for second_code in second_codes for first_code in first_codes):
        return True
    systems = [
        {form.system for code in codes for form in code.forms()} for codes in (first_codes, second_codes)
    ]
    return False if systems[0] & systems[1] else None


def _product_codes(product: Product) -> list[terminology.Code]:
    """Return the codes that identify a product. An ATC code says nothing about its strength or form."""
    return [code for code in product.codes if code.system != terminology.ATC]


def _substance_codes(product: Product) -> list[terminology.Code]:
    table_codes = (terminology.Code.of("atc", code) for code in (product.drug.atc if product.drug else ()))
    return [*(code for code in product.codes if code.system == terminology.ATC), *table_codes]


def _ingredients(product: Product) -> set[str]:
    table_ingredients = product.drug.ingredients if product.drug else ()
    return {
        str(terminology.Code.parse(ingredient)) if "|" in ingredient else ingredient.strip().casefold()
        for ingredient in table_ingredients
    }
