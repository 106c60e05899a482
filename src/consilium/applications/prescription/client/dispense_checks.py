"""Check a dispense against the signed prescription: its patient, its product, its packs and the drug's schedule."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.applications.prescription.errors import OTHER_PATIENT
from consilium.applications.prescription.formats import display, fhir
from consilium.applications.prescription.model import amounts, checks, limits, products, schedules
from consilium.applications.prescription.model.document import Dispense, Note, Prescription, Text
from consilium.applications.prescription.model.products import Product, Substitution
from consilium.formats import person_matching, strict, terminology

GTIN_SYSTEM: Final = "https://www.gs1.org/gtin"

_GERMAN_GTIN: Final = re.compile(r"04150([0-9]{8})[0-9]")
"""A GTIN that contains a PZN."""


def require_matching(
    prescription_text: Text, dispenses: Sequence[Dispense], tables: terminology.Tables
) -> None:
    """Check that the dispenses are for the prescription's patient and for a permitted product.

    Raises Refused `prescription.other_patient`, `prescription.substitution_forbidden`, and an error of the country's
    rules if the pharmacy's drug table lists a schedule that forbids the prescription.
    """
    _require_schedule(prescription_text.prescription, tables)
    require_patient_and_product(prescription_text, dispenses, tables)


def require_patient_and_product(
    prescription_text: Text, dispenses: Sequence[Dispense], tables: terminology.Tables
) -> None:
    """Raise Refused `prescription.other_patient` or `prescription.substitution_forbidden` for a wrong dispense."""
    for dispense in dispenses:
        _require_patient(prescription_text.prescription, dispense)
        product_name = display.dispensed_name(dispense, dispense.resource)
        if product_name or dispense.products:
            _require_product(
                prescription_text,
                product_name,
                dispense.products,
                fhir.declared_substitution(dispense),
                tables,
            )


def require_packs(
    prescription_text: Text, gtins: Sequence[str], dispenses: Sequence[Dispense], tables: terminology.Tables
) -> None:
    """Check that each scanned pack holds a permitted product. Raises Refused `prescription.substitution_forbidden`."""
    declared_substitution = max(filter(None, map(fhir.declared_substitution, dispenses)), default=None)
    for gtin in gtins:
        pzn_match = _GERMAN_GTIN.fullmatch(gtin)
        codes = [f"{GTIN_SYSTEM}|{gtin}", *([f"{terminology.PZN}|{pzn_match[1]}"] if pzn_match else [])]
        _require_product(prescription_text, "", codes, declared_substitution, tables)


def next_fill(prescription_text: Text, dispensing_note: Note, time_ms: int) -> str:
    """Return a message that says when the next fill is due, or an empty string if it is due now."""
    available_amount, due_date = checks.available_now(prescription_text.limits, dispensing_note, time_ms)
    if not due_date:
        return ""
    days = fhir.supply_days(prescription_text.prescription)
    duration_text = f"the last fill lasts {days} days, and " if days else ""
    available_text = (
        f"; until then {amounts.format_quantity(available_amount)} {prescription_text.limits.unit}".rstrip()
        if available_amount
        else ""
    )
    return f"{duration_text}the next fill is due on {due_date}{available_text}"


def _require_product(
    prescription_text: Text,
    product_name: str,
    codes: Sequence[str],
    declared_substitution: Substitution | None,
    tables: terminology.Tables,
) -> None:
    prescription, rules = (
        prescription_text.prescription,
        limits.rules_of(prescription_text.prescription.country),
    )
    ordered_product, dispensed_product = (
        Product.of(prescription.medicine, prescription.products, tables),
        Product.of(product_name, codes, tables),
    )
    allowed_substitution = Substitution.NONE
    if prescription_text.limits.may_substitute:
        allowed_substitution = max(fhir.allowed_substitution(prescription), Substitution.GENERIC)
    # In these systems a pharmacy dispenses brands as a matter of course, so another name alone proves nothing.
    has_brands = rules.by_substance or any(code.system == terminology.PZN for code in dispensed_product.codes)
    if not products.require_permitted(
        ordered_product, dispensed_product, allowed_substitution, declared_substitution, has_brands=has_brands
    ):
        strict.note(
            f"No drug table confirms that {dispensed_product} is equivalent to {ordered_product}. "
            "The pharmacist must check it."
        )


def _require_schedule(prescription: Prescription, tables: terminology.Tables) -> None:
    """Check the drug's controlled-substance schedule in the pharmacy's own table, because the prescriber may have had
    no table.
    """
    if schedule_codes := schedules.marks(tables, prescription.products):
        rules = limits.rules_of(prescription.country)
        if (prescription_kind := rules.kind_of(set(schedule_codes))) is not rules.kinds[
            -1
        ] and prescription_kind.name != prescription.category:
            limits.limits_of(msgspec.structs.replace(prescription, category=prescription_kind.name), rules)


def _require_patient(prescription: Prescription, dispense: Dispense) -> None:
    """Compare the dates of birth and the names, unless an identifier shows that the patient is the same."""
    if checks.is_same(prescription.patient, dispense.patient):
        return
    dispensed_to = display.person_in(dispense.resource, "MedicationDispense")
    if not any(dispensed_to):
        return
    ordered_for = display.person_in(prescription.bundle, "MedicationRequest")
    if not (ordered_for.born.startswith(dispensed_to.born) or dispensed_to.born.startswith(ordered_for.born)):
        raise OTHER_PATIENT(f"{dispense.id} is for a patient with another date of birth")
    people = [
        person_matching.named_person(name, birth_date=born) for name, born in (ordered_for, dispensed_to)
    ]
    if person_matching.check_people(*people).differing:
        raise OTHER_PATIENT(
            f"{dispense.id} is for {dispensed_to.name}, but the prescription is for {ordered_for.name}"
        )
