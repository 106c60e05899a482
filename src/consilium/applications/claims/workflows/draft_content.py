"""The diagnoses and services that a draft would bill, and their sensitivity categories."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consilium.appkit import sensitivity
from consilium.applications.claims.model.documents import WORD_CHARS_MAX
from consilium.applications.claims.model.drafts import Code, Draft, DraftLine
from consilium.formats import Json, encode_document, lean, money

CPT: Final = "http://www.ama-assn.org/go/cpt"
ICD_10: Final = "http://hl7.org/fhir/sid/icd-10"
ICD_10_CM: Final = "http://hl7.org/fhir/sid/icd-10-cm"


def diagnosis_codes(draft: Draft) -> tuple[str, ...]:
    """Return the clerk's codes, or else the visit's ICD-10 codes."""
    if draft.diagnoses is not None:
        return draft.diagnoses
    return tuple(
        dict.fromkeys(diagnosis.code for diagnosis in draft.visit.diagnoses if _is_icd_10(diagnosis))
    )


def has_uncoded_diagnosis(draft: Draft) -> bool:
    """Return whether the visit has a diagnosis without an ICD-10 code, and no clerk has coded the diagnoses."""
    return draft.diagnoses is None and not all(map(_is_icd_10, draft.visit.diagnoses))


def service_lines(draft: Draft) -> tuple[DraftLine, ...]:
    """Return the clerk's services, or else the visit's service at the institution's price."""
    if draft.lines is not None:
        return draft.lines
    visit = draft.visit
    charge = (
        f"{money.written(visit.price, money.digits_of(visit.currency))} {visit.currency}"
        if visit.price
        else ""
    )
    return (
        DraftLine(code=visit.service.code, description=visit.service.display[:WORD_CHARS_MAX], charge=charge),
    )


def billed_categories(draft: Draft) -> frozenset[int]:
    """Return the sensitive categories of what the claim would tell the payer. This blocks."""
    displays = {diagnosis.code: diagnosis.display for diagnosis in draft.visit.diagnoses}
    service = draft.visit.service
    return _categories(
        (Code(ICD_10_CM, code, displays.get(code, "")) for code in diagnosis_codes(draft)),
        (
            Code(service.system if line.code == service.code else CPT, line.code, line.description)
            for line in service_lines(draft)
        ),
    )


def categories_of(draft: Draft) -> frozenset[int]:
    """Return the sensitive categories of the visit and of the clerk's changes. This blocks."""
    return _categories(draft.visit.diagnoses, [draft.visit.service]) | billed_categories(draft)


def _is_icd_10(diagnosis: Code) -> bool:
    return bool(diagnosis.code) and diagnosis.system.startswith(ICD_10)


def _categories(diagnoses: Iterable[Code], services: Iterable[Code]) -> frozenset[int]:
    resources = [
        *(_resource("Condition", diagnosis) for diagnosis in diagnoses),
        *(_resource("Procedure", service) for service in services),
    ]
    return sensitivity.categories_of(*map(encode_document, resources))


def _resource(resource_type: str, code: Code) -> Json:
    coding = {"system": code.system, "code": code.code, "display": code.display}
    resource: Json = lean({"resourceType": resource_type, "code": {"coding": [coding]}})
    return resource
