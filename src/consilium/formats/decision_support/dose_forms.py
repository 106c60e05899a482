"""Recognise the dose forms that act only where they are applied. A medication of an unknown form counts as systemic."""

from __future__ import annotations

import re
from typing import Final, Literal

from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import ATC, SNOMED, Code, Concept, References, Tables
from consilium.formats.terminology.resources import medication_of

Site = Literal["systemic", "surface", "airways"]

_TEXT_CHARS_MAX: Final = 1_000
_SYSTEMIC: Final = re.compile(
    r"\b(?:oral|by mouth|po\b|iv\b|mund|buccal|rectal|inje[ck]t|infus|intraven|subcut|liqui\w*.gel|soft.gel|gel.cap)"
    r"|(?<!vaginal)(?<!vaginal )tab(?:let|s?\b)|capsule|kapsel"
)
_SURFACE: Final = re.compile(
    r"\b(?:topical(?:ly)?|cutaneous|cream|ointment|lotion|shampoo|foam|(?:emul|schmerz)?gel|ophthalmic|otic|toothpaste"
    r"|(?:eye|ear) ?drops?|medicated (?:pad|patch)|intrauterine)\b|vaginal|creme\b|salbe\b|(?:augen|ohren)tropfen"
)
_AIRWAYS: Final = re.compile(r"inhal|\bnasal|nasenspray")
_SURFACE_ATC: Final = re.compile(r"D\d\dA|D06B|D07|S0(?!1EC)|M02|G01")
_SURFACE_ROUTES: Final = frozenset(
    Code(SNOMED, code) for code in ("6064005", "448598008", "54485002", "10547007", "16857009")
)


def site_of(resource: Resource, references: References, tables: Tables) -> Site:
    """Return where a medication acts, from its name, form, route and ATC code. Any sign of systemic use decides."""
    product = medication_of(resource, references)[0]
    reference = resource.get("medicationReference")
    medication = (references.resolve(reference, resource) if reference else None) or {}
    dosages = values.parts(resource.get("dosageInstruction") or resource.get("dosage"))
    use = Concept.of(medication.get("form"), *(dosage.get("route") for dosage in dosages))
    row = tables.drug(product.codes)
    names = (*product.names, *use.names, *((row.name, row.form) if row else ()))
    text = " ".join(name[:_TEXT_CHARS_MAX] for name in names).casefold()
    if _SYSTEMIC.search(text) or Code(SNOMED, "26643006") in use.codes:
        return "systemic"
    atc_codes = [code.code for code in product.codes if code.system == ATC]
    has_surface_code = bool(atc_codes) and all(map(_SURFACE_ATC.match, atc_codes))
    if _SURFACE.search(text) or has_surface_code or _SURFACE_ROUTES.intersection(use.codes):
        return "surface"
    return "airways" if _AIRWAYS.search(text) else "systemic"
