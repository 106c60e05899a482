"""Extract what a pharmacist must see from a prescription: the patient, the medication and the directions.

Another client may have signed an invalid document, and a list must still be shown, so these functions raise no error.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, NamedTuple

from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.formats.fhir_values import document_of, member_of
from consilium.applications.prescription.formats.medication import Medication, read_medication
from consilium.applications.prescription.model.document import (
    AS_PRESCRIBED,
    WORD_CHARS_MAX,
    Dispense,
    Note,
    Prescription,
)
from consilium.formats import dosage_text, in_a_line, person_matching, terminology, values
from consilium.ledger.api import Refused


class Person(NamedTuple):
    """A person's name and date of birth. Each is empty if the document does not state it."""

    name: str = ""
    born: str = ""


def person_in(raw: bytes, resource_type: str, element: str = "subject") -> Person:
    """Return the person to whom an element of the first resource of a type in a FHIR document refers."""
    with suppress(Refused):
        document = document_of(raw)
        for resource in document.of(resource_type):
            references = resource.value.get(element)
            person_resource = document.follow(references, resource)
            person = {} if person_resource is None else person_resource.value
            names = sorted(
                values.parts(person.get("name")),
                key=lambda human_name: human_name.get("use") in ("old", "maiden"),
            )
            labels = [
                *map(_format_human_name, names),
                *(reference.get("display") or "" for reference in values.parts(references)),
            ]
            if not names and "practitioner" in person and person_resource is not None:  # a PractitionerRole
                practitioner = document.follow(person["practitioner"], person_resource)
                labels += map(
                    _format_human_name, values.parts(practitioner and practitioner.value.get("name"))
                )
                labels += (part.get("display") or "" for part in values.parts(person["practitioner"]))
            return Person(in_a_line(next(filter(None, labels), "")), in_a_line(person.get("birthDate") or ""))
    return Person()


def prescriber_of(prescription: Prescription) -> str:
    """Return the prescriber's name from their document, or an empty string."""
    return person_in(prescription.bundle, "MedicationRequest", "requester").name[:WORD_CHARS_MAX]


def patient_of(prescription: Prescription) -> str:
    """Return the patient's name from the prescriber's document, or an empty string."""
    return person_in(prescription.bundle, "MedicationRequest").name[:WORD_CHARS_MAX]


def medication_in(raw: bytes, resource_type: str) -> Medication | None:
    """Return the medication of the first resource of a type in a FHIR document, or None."""
    with suppress(Refused):
        document = document_of(raw)
        for resource in document.of(resource_type):
            return read_medication(
                document, resource, member_of(resource.value, resource_type), is_strict=False
            )
    return None


def product_of(prescription: Prescription) -> str:
    """Return the prescribed medication with its strength, form and pack."""
    medication = medication_in(prescription.bundle, "MedicationRequest")
    return (medication and medication.description) or prescription.medicine


def dispensed_products(prescription: Prescription, dispensing_note: Note) -> tuple[str, ...]:
    """Return the distinct names of the products that were dispensed and not reversed."""
    fills: list[list[str]] = []
    for entry, resources in zip(dispensing_note.entries, dispensing_note.resources, strict=False):
        if entry.act == "reverse":
            del fills[-1:]
        else:
            padded_resources = (*resources, *[b""] * len(entry.dispenses))
            fills.append(
                [
                    _product_name(prescription, *dispense_and_resource)
                    for dispense_and_resource in zip(entry.dispenses, padded_resources, strict=False)
                ]
            )
    return tuple(dict.fromkeys(name for fill in fills for name in fill if name))


def dosage_of(prescription: Prescription) -> list[dict[str, Any]]:
    """Return the prescription's FHIR Dosage elements."""
    requests = fhir.requests_of(prescription)
    return [step for request in requests for step in values.parts(request.value.get("dosageInstruction"))]


def directions_of(prescription: Prescription) -> str:
    """Return the complete dosage as text, with a notice if a step cannot be expressed."""
    return dosage_text(dosage_of(prescription))


def notes_of(prescription: Prescription) -> tuple[str, ...]:
    """Return the prescriber's notes for the pharmacy."""
    notes = [
        note for request in fhir.requests_of(prescription) for note in values.parts(request.value.get("note"))
    ]
    return tuple(str(note["text"]) for note in notes if note.get("text"))


def dispensed_name(dispense: Dispense, resource: bytes) -> str:
    """Return the name of the product in a dispense's resource, or an empty string if it gives none."""
    medication = medication_in(resource, "MedicationDispense")
    return (
        ""
        if medication is None or medication.name in (AS_PRESCRIBED, *dispense.products)
        else medication.name
    )


def _product_name(prescription: Prescription, dispense: Dispense, resource: bytes) -> str:
    if name := dispensed_name(dispense, resource):
        return name
    if set(dispense.products) <= set(prescription.products):
        return prescription.medicine
    return in_a_line(", ".join(" ".join(terminology.Code.parse(code)) for code in dispense.products))


def _format_human_name(name: dict[str, Any]) -> str:
    """Format a FHIR HumanName."""
    given_names = name.get("given")
    parts = [*(given_names if isinstance(given_names, list) else [given_names]), name.get("family")]
    if isinstance(
        suffixes := name.get("suffix"), list
    ):  # A Jr tells a son from his father, and an MD does not.
        parts += (suffix for suffix in suffixes if person_matching.is_generation(str(suffix)))
    return str(name.get("text") or " ".join(str(part) for part in parts if part))
