"""Read the patient of a Claim or a Coverage, and decide whether both refer to the same person."""

from __future__ import annotations

from typing import NamedTuple

from consilium.applications.claims.formats.fhir_resource import Resource, resource_in
from consilium.applications.claims.model.documents import ClaimDocument, CoverageDocument, Names, differ
from consilium.formats import Member, person_matching
from consilium.ledger.api import Refused


class NamedPatient(NamedTuple):
    """A patient's identifiers, names and birth date from a FHIR document. `birth_date` may be a year, a month or
    empty.
    """

    identifiers: Names
    names: tuple[str, ...] = ()
    birth_date: str = ""


def patient_of(document: ClaimDocument | CoverageDocument) -> str:
    """Return the patient's name, or else their identifier, or else an empty string."""
    return next(iter(named_patient(document).names), "") or (document.patient or ("",))[-1].rpartition("|")[2]


def is_same_patient(bill: ClaimDocument, cover: CoverageDocument) -> bool | None:
    """Return whether a claim is for the covered person, or None if the documents have no data to compare.

    Different birth dates always mean different people. An identifier in a shared system outweighs another family name,
    because names change, but not another given name, because twins may share a member id.
    """
    return is_covered_person(named_patient(bill), cover)


def is_covered_person(billed_patient: NamedPatient, cover: CoverageDocument) -> bool | None:
    """Compare a person with a coverage's beneficiary, as `is_same_patient` does."""
    covered_patient = named_patient(cover)
    shorter, longer = sorted((billed_patient.birth_date, covered_patient.birth_date), key=len)
    if not longer.startswith(shorter) or differ(billed_patient.identifiers, covered_patient.identifiers):
        return False
    check = person_matching.check_people(
        *(
            person_matching.named_person(*patient.names, birth_date=patient.birth_date)
            for patient in (covered_patient, billed_patient)
        )
    )
    if any(":" in name for name in {*billed_patient.identifiers} & {*covered_patient.identifiers}):
        return not check.has_other_given_name
    return not check.differing if billed_patient.names and covered_patient.names else None


def patient_in(resource: Resource, element_name: str) -> NamedPatient:
    """Read the patient that an element refers to, with the Patient resource if the file has it."""
    reference = resource.elements[element_name]
    target = resource.followed(reference)
    birth_date = "" if target is None else target.elements["birthDate"].text()
    return NamedPatient(resource.referred(reference), names_of(resource, reference), birth_date)


def names_of(resource: Resource, reference: Member) -> tuple[str, ...]:
    """Return a Reference's display, and the names in the person's resource if the file has it."""
    names = [reference["display"].text()]
    if (target := resource.followed(reference)) is not None and target.entry.kind != "Organization":
        names += map(_full_name, target.elements["name"])
    return tuple(filter(None, names))


def named_patient(document: ClaimDocument | CoverageDocument) -> NamedPatient:
    """Return the identifiers, names and birth date that a claim or a coverage gives for its patient."""
    resource_type, element_name = (
        ("Claim", "patient") if isinstance(document, ClaimDocument) else ("Coverage", "beneficiary")
    )
    resource = resource_in(document.document, resource_type, document.names)
    if resource is None and resource_type == "Claim":
        resource = resource_in(document.document, "CoverageEligibilityRequest", document.names)
    try:
        return NamedPatient(document.patient) if resource is None else patient_in(resource, element_name)
    except Refused:
        return NamedPatient(document.patient)


def _full_name(name: Member) -> str:
    given_names = " ".join(given_name.text() for given_name in name["given"])
    return name["text"].text() or f"{given_names} {name['family'].text()}".strip()


def is_same_name(left_name: str, right_name: str) -> bool:
    """Return whether two personal names pass the identity check without a difference."""
    people = map(person_matching.named_person, (left_name, right_name))
    return not person_matching.check_people(*people).differing
