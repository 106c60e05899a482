"""Show what `prescription issue` would read from a file, for `consilium convert`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from consilium.applications.prescription.formats import display, fhir, orders
from consilium.applications.prescription.model.amounts import format_quantity
from consilium.applications.prescription.model.document import Prescription
from consilium.client import read_given
from consilium.formats import DOCUMENT_BYTES_MAX, as_utf8, recognition


def convert(path: Path) -> dict[str, Any] | None:
    """Return a file's prescriptions and dispenses, or None if it has neither."""
    if path.stat().st_size > DOCUMENT_BYTES_MAX:
        return None
    raw = read_given(path, DOCUMENT_BYTES_MAX)
    if (detected_format := recognition.recognise(raw)) is not None and detected_format.key != "ncpdp":
        return None
    raw = orders.as_fhir(raw)
    if _mentions_type(raw, "MedicationDispense"):
        return {"dispenses": [_dispense_json(dispensed) for dispensed in fhir.read_dispensed(raw)]}
    if not _mentions_type(raw, "MedicationRequest"):
        return None
    parsed_orders = fhir.read_orders(raw)
    for order in parsed_orders:
        if order.status not in fhir.ENDED_STATUSES:
            fhir.require_dispensable(order.prescription, is_new=True)
    return {
        "prescriptions": [
            {"status": order.status, **_prescription_json(order.prescription)} for order in parsed_orders
        ]
    }


def _mentions_type(raw: bytes, resource_type: str) -> bool:
    utf8_bytes = as_utf8(raw)
    return f'"{resource_type}"'.encode() in utf8_bytes or f"<{resource_type}".encode() in utf8_bytes


def _prescription_json(prescription: Prescription) -> dict[str, Any]:
    patient = display.person_in(prescription.bundle, "MedicationRequest")
    return {
        "request": prescription.request,
        "identifiers": list(fhir.identifiers_of(prescription)),
        "group": fhir.requests_of(prescription)[0]["groupIdentifier"]["value"].text(),
        "country": prescription.country,
        "category": prescription.category,
        "written": prescription.written.isoformat(),
        "first_day": prescription.first_day and prescription.first_day.isoformat(),
        "last_day": prescription.last_day and prescription.last_day.isoformat(),
        "patient": {"name": patient.name, "born": patient.born, "identifiers": list(prescription.patient)},
        "medication": display.product_of(prescription),
        "codes": list(prescription.products),
        "quantity": None if prescription.amount is None else format_quantity(prescription.amount),
        "unit": prescription.unit,
        "refills": prescription.repeats,
        "supply_days": fhir.supply_days(prescription),
        "days_between_fills": prescription.every_days,
        "substitution": fhir.allowed_substitution(prescription).name.lower(),
        "directions": display.directions_of(prescription),
        "notes": list(display.notes_of(prescription)),
    }


def _dispense_json(parsed_dispense: fhir.Dispensed) -> dict[str, Any]:
    dispense, declared_substitution = (
        parsed_dispense.dispense,
        fhir.declared_substitution(parsed_dispense.dispense),
    )
    medication = display.medication_in(dispense.resource, "MedicationDispense")
    patient = display.person_in(dispense.resource, "MedicationDispense")
    return {
        "id": dispense.id,
        "status": parsed_dispense.status,
        "orders": list(parsed_dispense.prescriptions),
        "day": parsed_dispense.day and parsed_dispense.day.isoformat(),
        "patient": {"name": patient.name, "born": patient.born, "identifiers": list(dispense.patient)},
        "medication": medication and medication.description,
        "codes": list(dispense.products),
        "quantity": None if dispense.amount is None else format_quantity(dispense.amount),
        "unit": dispense.unit,
        "substitution": None if declared_substitution is None else declared_substitution.name.lower(),
    }
