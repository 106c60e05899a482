"""The demo's fictional patient, and her chart at three hospitals.

St. Anna treats her diabetes and knows her allergy, Northgate treated her knee, and her family doctor works at
Riverside. All of these records are general, so each access request gets a single decision.
"""

from __future__ import annotations

import json
from datetime import date
from typing import Final

from consilium.cli.demo.chart_builder import ChartBuilder, Json, Measure, concept
from consilium.testkit.synthetic.terms import TERMINOLOGY

GIVEN: Final = "Ada"
FAMILY: Final = "Lindqvist"
BORN: Final = date(1968, 4, 12)
GENDER: Final = "female"
ALLERGY: Final = "Allergy to penicillin"
ST_ANNA_NUMBER: Final = {"system": "https://st-anna.example/medical-record-number", "value": "772041"}
RIVERSIDE_NUMBER: Final = {"system": "https://hospital.example/medical-record-number", "value": "4100201"}

BLOOD_TESTS: Final = (
    Measure("4548-4", "Hemoglobin A1c", "%", (4.0, 5.6)),
    Measure("13457-7", "LDL cholesterol", "mg/dL", (0, 100)),
    Measure("2160-0", "Creatinine", "mg/dL", (0.6, 1.1)),
)
POTASSIUM: Final = Measure("2823-3", "Potassium", "mmol/L", (3.5, 5.1))
WEIGHT: Final = Measure("29463-7", "Body weight", "kg")


def at_st_anna(today: date) -> bytes:
    """Return St. Anna's records as a FHIR transaction bundle."""
    chart = ChartBuilder("St. Anna", "Demir", _patient(ST_ANNA_NUMBER), today)
    chart.visit(2210, "Allergic reaction to an antibiotic", is_emergency=True)
    chart.allergy("91936005", ALLERGY, "Anaphylaxis")
    chart.visit(730, "Diabetes clinic")
    chart.condition("44054006", "Type 2 diabetes")
    chart.condition("55822004", "Hyperlipidemia")
    _check_up(chart, (8.9, 162, 0.82), 84.5, (138, 86))
    chart.visit(545, "Diabetes clinic")
    _check_up(chart, (8.1, 118, 0.85), 82.0, (142, 88))
    chart.visit(180, "Diabetes clinic")
    _check_up(chart, (7.2, 91, 0.88), 78.6, (146, 90))
    chart.medication("861007", "Metformin 500 mg", "Take one tablet twice a day with meals.")
    chart.medication("859747", "Rosuvastatin 10 mg", "Take one tablet every evening.")
    chart.letter(
        "Letter from the diabetes clinic",
        "Dear Dr. Lee,\n\nMs. Lindqvist's HbA1c has fallen from 8.9 % to 7.2 %, and she has lost 6 kg. "
        "Her eyes and feet show no complications. Please continue metformin and rosuvastatin, and check her blood "
        "pressure, which is still high.\n\nDr. Demir",
    )
    return chart.bundle()


def at_northgate(today: date) -> bytes:
    """Return Northgate's records as a FHIR transaction bundle."""
    number = {"system": "https://northgate.example/medical-record-number", "value": "58-3316"}
    chart = ChartBuilder("Northgate", "Brandt", _patient(number), today)
    chart.visit(910, "Screening colonoscopy")
    chart.procedure("73761001", "Colonoscopy", "Normal")
    chart.visit(62, "Knee injury while cycling", is_emergency=True)
    chart.blood_pressure(152, 94)
    chart.condition("30989003", "Knee pain")
    chart.vaccination("115", "Tetanus, diphtheria and pertussis vaccine")
    chart.letter(
        "Discharge letter",
        "Dear Dr. Lee,\n\nMs. Lindqvist twisted and grazed her right knee while cycling. The X-ray shows no fracture. "
        "We recommend physiotherapy, and an MRI if the pain lasts more than six weeks.\n\nDr. Brandt",
    )
    return chart.bundle()


def at_riverside(today: date) -> bytes:
    """Return Riverside's records as a FHIR transaction bundle. They end with yesterday's blood test and a follow-up."""
    chart = ChartBuilder("Riverside", "Lee", _patient(RIVERSIDE_NUMBER), today)
    chart.visit(365, "Yearly check-up")
    _check_up(chart, (7.6, 104, 0.84), 80.3, (141, 89))
    chart.add(
        "FamilyMemberHistory",
        status="completed",
        patient=chart.patient,
        date=chart.day,
        relationship=concept(f"{TERMINOLOGY}/v3-RoleCode", "MTH", "Mother"),
        condition=[{"code": {"text": "Type 2 diabetes"}}],
    )
    chart.visit(41, "Blood pressure review")
    chart.blood_pressure(150, 92)
    chart.results([POTASSIUM], [4.2])
    chart.condition("59621000", "Essential hypertension")
    chart.visit(1, "Blood test")
    chart.results([*BLOOD_TESTS, POTASSIUM], [6.8, 84, 0.93, 4.6])
    chart.results([WEIGHT], [77.4], "vital-signs")
    chart.blood_pressure(131, 82)
    chart.appointment(14, "Diabetes and blood pressure review")
    return chart.bundle()


def allergy_in(resource: bytes) -> str | None:
    """Return the allergy that a resource records, or None if it is not an AllergyIntolerance."""
    parsed_resource = json.loads(resource)
    return (
        str(parsed_resource["code"]["text"])
        if parsed_resource["resourceType"] == "AllergyIntolerance"
        else None
    )


def _check_up(
    chart: ChartBuilder, blood_values: tuple[float, ...], weight_kg: float, pressure: tuple[int, int]
) -> None:
    chart.results(BLOOD_TESTS, blood_values)
    chart.results([WEIGHT], [weight_kg], "vital-signs")
    chart.blood_pressure(*pressure)


def _patient(record_number: dict[str, str]) -> Json:
    address = {"line": ["12 Maple Street"], "city": "Springfield", "state": "IL", "postalCode": "62704"}
    partner = {
        "relationship": [{"text": "Partner"}],
        "name": {"family": "Kowalski", "given": ["Tomasz"]},
        "telecom": [{"system": "phone", "value": "+1 217 555 0103"}],
    }
    return {
        "identifier": [{"type": concept(f"{TERMINOLOGY}/v2-0203", "MR"), **record_number}],
        "name": [{"use": "official", "family": FAMILY, "given": [GIVEN]}],
        "gender": GENDER,
        "birthDate": BORN.isoformat(),
        "telecom": [{"system": "phone", "value": "+1 217 555 0100", "use": "home"}],
        "address": [address | {"country": "US"}],
        "contact": [partner],
        "generalPractitioner": [{"display": "Dr. Lee, Riverside"}],
    }
