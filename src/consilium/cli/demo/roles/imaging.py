"""The main patient's scan, which the demo draws itself, and its report."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from importlib.util import find_spec
from typing import Final

from consilium.appkit.demo_network import DemoNetwork, DemoRole
from consilium.formats import dates

ROLES: Final[tuple[DemoRole, ...]] = ()
TITLE: Final = "CT of the chest"
CONCLUSION: Final = "The lungs are clear, and the heart has a normal size. A program drew these images."
ACCESSION_NUMBER: Final = "R204117"
IMAGE_COUNT: Final = 12
IMAGE_ROWS: Final = 200
DAYS_AGO: Final = 40


async def seed(demo: DemoNetwork) -> None:
    """Store the study through DICOMweb, and its report through FHIR."""
    if find_spec("pydicom") is None:
        demo.require_extra("doctor", "imaging")
        return
    from consilium.testkit.synthetic import studies

    patient = demo.patients[0]
    day = dates.day_of(patient.session.clock_ms) - timedelta(days=DAYS_AGO)
    details = {
        "identifier": [dict(patient.identifier)],
        "name": [{"family": patient.family, "given": [patient.given]}],
        "birthDate": patient.born.isoformat(),
        "gender": patient.gender,
    }
    files = studies.generate_study(
        details,
        IMAGE_COUNT,
        IMAGE_ROWS,
        StudyDate=f"{day:%Y%m%d}",
        StudyDescription=TITLE,
        AccessionNumber=ACCESSION_NUMBER,
    )
    body = await asyncio.to_thread(b"".join, studies.stow_body(files))
    await demo.request("doctor", "POST", "/dicomweb/studies", body, studies.STOW_TYPE)
    report = {
        "resourceType": "DiagnosticReport",
        "identifier": [{"system": "https://riverside.example/accessions", "value": ACCESSION_NUMBER}],
        "status": "final",
        "category": [
            {
                "coding": [
                    {
                        "system": "http://terminology.hl7.org/CodeSystem/v2-0074",
                        "code": "RAD",
                        "display": "Radiology",
                    }
                ]
            }
        ],
        "code": {"coding": [{"system": "http://loinc.org", "code": "24627-2"}], "text": "Radiology report"},
        "subject": {"reference": f"Patient/{patient.account.hex()}"},
        "effectiveDateTime": day.isoformat(),
        "conclusion": CONCLUSION,
    }
    await demo.request("doctor", "POST", "/fhir/DiagnosticReport", report)
