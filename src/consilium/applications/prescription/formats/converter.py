"""Show what `prescription issue` would read from a file, for `consilium convert`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from consilium.applications.prescription.formats import display, fhir, orders
from consilium.applications.prescription.model.amounts import written
from consilium.applications.prescription.model.document import Prescription
from consilium.client import read_given
from consilium.formats import DOCUMENT_BYTES_MAX, as_utf8, recognition


def convert(path: Path) -> dict[str, Any] | None:
    """Return a file's prescriptions and dispenses, or None if it has neither."""
    if path.stat().st_size > DOCUMENT_BYTES_MAX:
        return None
    raw = read_given(path, DOCUMENT_BYTES_MAX)
    if (found := recognition.recognise(raw)) is not None and found.key != "ncpdp":
        return None
    raw = orders.as_fhir(raw)
    if _has(raw, "MedicationDispense"):
        return {"dispenses": [_dispense(one) for one in fhir.read_dispensed(raw)]}
    if not _has(raw, "MedicationRequest"):
        return None
    requests = fhir.read_orders(raw)
    for one in requests:
        if one.status not in fhir.OVER:
            fhir.require_dispensable(one.prescription, is_new=True)
    return {"prescriptions": [{"status": one.status, **_prescription(one.prescription)} for one in requests]}


def _has(raw: bytes, kind: str) -> bool:
    text = as_utf8(raw)
    return f'"{kind}"'.encode() in text or f"<{kind}".encode() in text


def _prescription(one: Prescription) -> dict[str, Any]:
    patient = display.person_in(one.bundle, "MedicationRequest")
    return {
        "request": one.request,
        "identifiers": list(fhir.identifiers_of(one)),
        "group": fhir.requests_of(one)[0]["groupIdentifier"]["value"].text(),
        "country": one.country,
        "category": one.category,
        "written": one.written.isoformat(),
        "first_day": one.first_day and one.first_day.isoformat(),
        "last_day": one.last_day and one.last_day.isoformat(),
        "patient": {"name": patient.name, "born": patient.born, "identifiers": list(one.patient)},
        "medication": display.product_of(one),
        "codes": list(one.products),
        "quantity": None if one.amount is None else written(one.amount),
        "unit": one.unit,
        "refills": one.repeats,
        "supply_days": fhir.supply_days(one),
        "days_between_fills": one.every_days,
        "substitution": fhir.allowed_substitution(one).name.lower(),
        "directions": display.directions_of(one),
        "notes": list(display.notes_of(one)),
    }


def _dispense(one: fhir.Dispensed) -> dict[str, Any]:
    dispense, declared = one.dispense, fhir.declared_substitution(one.dispense)
    medication = display.medication_in(dispense.resource, "MedicationDispense")
    patient = display.person_in(dispense.resource, "MedicationDispense")
    return {
        "id": dispense.id,
        "status": one.status,
        "orders": list(one.prescriptions),
        "day": one.day and one.day.isoformat(),
        "patient": {"name": patient.name, "born": patient.born, "identifiers": list(dispense.patient)},
        "medication": medication and medication.description,
        "codes": list(dispense.products),
        "quantity": None if dispense.amount is None else written(dispense.amount),
        "unit": dispense.unit,
        "substitution": None if declared is None else declared.name.lower(),
    }
