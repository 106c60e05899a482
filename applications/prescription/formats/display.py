"""Extract the patient's name and the dosage instructions from a prescription for display."""

from __future__ import annotations

from typing import Any

from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.formats.fhir_values import document_of
from consilium.applications.prescription.model.document import WORD_CHARS_MAX, Prescription
from consilium.formats import dosage_text, values
from consilium.ledger.api import Refused


def patient_of(prescription: Prescription) -> str:
    """Return the patient's name from the prescriber's document, or an empty string."""
    try:
        document = document_of(prescription.bundle)
    except Refused:  # another client may have signed an invalid document, and a list must still be shown
        return ""
    for request in document.of("MedicationRequest"):
        subject = request.value.get("subject")
        target = document.follow(subject, request)
        named = [] if target is None else values.parts(target.value.get("name"))
        told = [_human(one) for one in named] + [
            str(one.get("display") or "") for one in values.parts(subject)
        ]
        return next(filter(None, told), "")[:WORD_CHARS_MAX]
    return ""


def dosage_of(prescription: Prescription) -> list[dict[str, Any]]:
    """Return the prescription's FHIR Dosage elements."""
    requests = fhir.requests_of(prescription)
    return [step for request in requests for step in values.parts(request.value.get("dosageInstruction"))]


def directions_of(prescription: Prescription) -> str:
    """Return the complete dosage as text, with a notice if a step cannot be expressed."""
    return dosage_text(dosage_of(prescription))


def _human(name: dict[str, Any]) -> str:
    """Format a FHIR HumanName."""
    given = name.get("given")
    parts = [*(given if isinstance(given, list) else [given]), name.get("family")]
    return str(name.get("text") or " ".join(str(one) for one in parts if one))
