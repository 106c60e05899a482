"""Build the minimal credential of a health card, which omits ids, metadata, narratives and display texts."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, Final

from consilium.applications.vaccination.formats.health_cards.jws import HEALTH_CARD
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.model.vaccines import SYSTEMS

IMMUNIZATION: Final = "https://smarthealth.cards#immunization"
COVID_19: Final = "https://smarthealth.cards#covid19"
NAME: Final = "Patient.name"
BIRTH_DATE: Final = "Patient.birthDate"
IDENTITY_CLAIMS: Final = (NAME, BIRTH_DATE)


def series_of(doses: Sequence[Dose]) -> list[Sequence[Dose]]:
    """Group doses by target disease, so that a holder can show one vaccination without revealing the others.

    A card has one name, so doses that were certified under different names need separate cards.
    """
    doses_by_series: dict[object, list[Dose]] = {}
    for dose in sorted(doses, key=lambda dose: dose.vaccination.day):
        vaccination = dose.vaccination
        doses_by_series.setdefault(
            (vaccination.illnesses or vaccination.codes, vaccination.name, vaccination.birth_date), []
        ).append(dose)
    return [*doses_by_series.values()]


def content(series: Sequence[Dose], identity_claims: Collection[str]) -> dict[str, Any]:
    """Return the `vc` claim without its revocation id. The patient is `resource:0`, and the doses follow in order."""
    resources = [_patient(series[0], identity_claims), *map(_immunization, series)]
    entries = [
        {"fullUrl": f"resource:{index}", "resource": resource} for index, resource in enumerate(resources)
    ]
    bundle = {"resourceType": "Bundle", "type": "collection", "entry": entries}
    is_covid = "COVID-19" in series[0].vaccination.illnesses
    return {
        "type": [HEALTH_CARD, IMMUNIZATION, *([COVID_19] if is_covid else [])],
        "credentialSubject": {"fhirVersion": "4.0.1", "fhirBundle": bundle},
    }


def _patient(dose: Dose, identity_claims: Collection[str]) -> dict[str, Any]:
    name_parts = {"family": dose.name.family, "given": list(dose.name.given)}
    name = {key: value for key, value in name_parts.items() if value} or {"text": dose.vaccination.name}
    return {
        "resourceType": "Patient",
        **({"name": [name]} if NAME in identity_claims else {}),
        **({"birthDate": dose.vaccination.birth_date} if BIRTH_DATE in identity_claims else {}),
    }


def _immunization(dose: Dose) -> dict[str, Any]:
    vaccination = dose.vaccination
    return {
        "resourceType": "Immunization",
        "status": "completed",
        "vaccineCode": {
            "coding": [{"system": SYSTEMS[code.system], "code": code.code} for code in vaccination.codes]
        },
        "patient": {"reference": "resource:0"},
        "occurrenceDateTime": vaccination.day.isoformat(),
        "performer": [{"actor": {"display": dose.performer}}],
        **({"lotNumber": vaccination.lot} if vaccination.lot else {}),
    }
