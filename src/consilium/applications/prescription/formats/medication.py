"""Read the medication that a MedicationRequest or MedicationDispense names: its codes, strength, form and pack.

Source: FHIR R4, medication.html, and the KBV profiles for ingredient and compounded prescriptions.
"""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import dataclass
from typing import Final

from consilium.applications.prescription.errors import BAD_MEMBER
from consilium.applications.prescription.formats.fhir_values import member_of, report_extensions
from consilium.applications.prescription.model.amounts import format_quantity
from consilium.applications.prescription.model.document import NAMES_MAX, WORD_CHARS_MAX, Names
from consilium.formats import Document, LocatedResource, Member, read_resource

NO_PRODUCTS: Final = "https://fhir.kbv.de/CodeSystem/KBV_CS_ERP_Medication_Type|"
"""The system of codes that mark a free-text, ingredient or compounded prescription and are not product numbers."""

_PACK_EXTENSIONS: Final = (
    "normgroesse",
    "KBV_EX_ERP_Medication_Packaging",
    "KBV_EX_ERP_Medication_CompoundingInstruction",
)
_KNOWN_EXTENSIONS: Final = (
    *("drug-category-extension", "medication-id-vaccine-extension"),
    *_PACK_EXTENSIONS,
    *("KBV_EX_ERP_Medication_Category", "KBV_EX_ERP_Medication_Vaccine", "KBV_EX_Base_Medication_Type"),
)
_HARMLESS: Final = (
    *("extension", "identifier", "form.coding", "ingredient.itemCodeableConcept.coding"),
    *("*numerator.system", "*numerator.code", "*denominator.system", "*denominator.code"),
)


@dataclass(frozen=True, slots=True)
class Medication:
    """A medication as a document describes it.

    Attributes:
        name: Its name, with the strength and form if the name lacks them. It is at most `WORD_CHARS_MAX` long.
        description: The complete name, followed by the pack and the instructions for compounding.
        codes: Its product codes. Compounded and ingredient prescriptions have none.
    """

    name: str
    description: str
    codes: Names


def read_medication(
    document: Document, source_resource: LocatedResource, resource: Member, *, is_strict: bool
) -> Medication:
    """Read the medication that a resource names. With `is_strict`, the unread elements of a referenced Medication are
    reported.

    Raises Refused `prescription.bad_member`.
    """
    reference = resource["medicationReference"]
    medication_resource = document.follow(reference.value, source_resource)
    if medication_resource is None:
        return _build_medication(
            resource["medicationCodeableConcept"], reference, member_of(None, ""), document, source_resource
        )
    lenient_reader = nullcontext(member_of(medication_resource.value, medication_resource.kind))
    with (
        read_resource(medication_resource.value, BAD_MEMBER, _HARMLESS)
        if is_strict
        else lenient_reader as medication
    ):
        if is_strict:
            report_extensions(medication, _KNOWN_EXTENSIONS)
            if (status := medication["status"].text()) not in ("", "active"):
                raise medication["status"].refuse(f"the medication is {status}")
        return _build_medication(medication["code"], reference, medication, document, medication_resource)


def _build_medication(
    concept: Member, reference: Member, medication: Member, document: Document, source: LocatedResource
) -> Medication:
    codes = tuple(code for code in concept["coding"].names() if not code.startswith(NO_PRODUCTS))
    title = _label(concept) or reference["display"].text()
    ingredients = [
        _format_ingredient(ingredient, document, source) for ingredient in medication["ingredient"]
    ]
    ingredients_text = ", ".join(filter(None, ingredients))
    name = title or ingredients_text or next(iter(codes), "")
    if title and not all(_is_in(ingredient_text, title) for ingredient_text in ingredients):
        name += f" ({ingredients_text})"
    form = _label(medication["form"]) or medication["form"]["coding"]["code"].text()
    if not _is_in(form, name):
        name = f"{name}, {form}" if name else form
    pack_details = [
        _format_ratio(medication["amount"]),
        *map(_extension_text, medication.extensions(*_PACK_EXTENSIONS)),
    ]
    short_name = name if len(name) <= WORD_CHARS_MAX else name[: WORD_CHARS_MAX - 1] + "…"
    return Medication(short_name, "; ".join(filter(None, (name, *pack_details))), codes[:NAMES_MAX])


def _format_ingredient(ingredient: Member, document: Document, source: LocatedResource) -> str:
    reference, concept = ingredient["itemReference"], ingredient["itemCodeableConcept"]
    if (target := document.follow(reference.value, source)) is not None:
        concept = member_of(target.value, target.kind)["code"]
    name = _label(concept) or reference["display"].text() or next(iter(concept["coding"].names()), "")
    strength = ingredient["strength"]
    parts = (
        name,
        _format_ratio(strength),
        *map(_extension_text, strength.extensions("KBV_EX_ERP_Medication_Ingredient_Amount")),
        *map(_extension_text, ingredient.extensions("KBV_EX_ERP_Medication_Ingredient_Form")),
        "(inactive)" if ingredient["isActive"].truth() is False else "",
    )
    return " ".join(filter(None, parts))


def _format_ratio(ratio: Member) -> str:
    """Format a Ratio, such as `5 mg` or `250 mg/5 mL`."""
    numerator, denominator = _format_quantity(ratio["numerator"]), _format_quantity(ratio["denominator"])
    return numerator if not numerator or denominator in ("", "1") else f"{numerator}/{denominator}"


def _format_quantity(quantity: Member) -> str:
    number = quantity["value"].number()
    sizes = [
        _extension_text(extension) for extension in quantity.extensions("KBV_EX_ERP_Medication_PackagingSize")
    ]
    sizes += map(_extension_text, quantity.extensions("medication-packaging-size-extension"))
    value_text = next(iter(sizes), "") if number is None else format_quantity(number)
    unit = quantity["unit"].text() or quantity["code"].text()
    return (
        f"{quantity['comparator'].text()}{value_text} {'' if unit == '1' else unit}".strip()
        if value_text
        else ""
    )


def _label(concept: Member) -> str:
    labels = (concept["text"].text(), *(coding["display"].text() for coding in concept["coding"]))
    return next(filter(None, labels), "")


def _extension_text(extension: Member) -> str:
    return extension["valueString"].text() or extension["valueCode"].text()


def _is_in(part: str, text: str) -> bool:
    return "".join(part.casefold().split()) in "".join(text.casefold().split())
