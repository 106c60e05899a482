"""The fictional records of the demo's old patient at three hospitals, and the results in the doctor's inbox."""

from __future__ import annotations

import base64
import uuid
from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Any, Final

from consilium.appkit.demo_network import DemoSite

Resource = dict[str, Any]
HL7: Final = "http://terminology.hl7.org/CodeSystem/"
LOINC: Final = "http://loinc.org"
ICD_10: Final = "http://hl7.org/fhir/sid/icd-10"
SNOMED: Final = "http://snomed.info/sct"
ANNA, RIVERSIDE, NORTHGATE = DemoSite.UNIVERSITY, DemoSite.HOSPITAL, DemoSite.PHARMACY
SITES: Final = (ANNA, RIVERSIDE, NORTHGATE)
YEAR_DAYS: Final = 365
ADMITTED_DAYS_AGO, DISCHARGED_DAYS_AGO = 14, 7

TESTS: Final = {
    "Potassium": ("2823-3", "mmol/L", 3.5, 5.1, (6.3, 4.9, 4.2, 4.4, 4.5, 4.4)),
    "Creatinine": ("2160-0", "mg/dL", 0.6, 1.1, (1.9, 1.4, 1.4, 1.5, 1.3, 1.3)),
    "eGFR": ("98979-8", "mL/min/{1.73_m2}", 60, None, (26, 38, 38, 35, 41, 41)),
    "Urea nitrogen": ("3094-0", "mg/dL", 8, 23, (48, 30, 31, 34, 23, 22)),
    "Bicarbonate": ("1963-8", "mmol/L", 22, 29, (21, 25, 26, 24, 24, 25)),
    "Sodium": ("2951-2", "mmol/L", 135, 145, (136, 137, 136, 133, 139, 140)),
    "Chloride": ("2075-0", "mmol/L", 98, 107, (103, 101, 99, 98, 103, 104)),
    "Calcium": ("17861-6", "mg/dL", 8.6, 10.2, (9.4, 9.2, 9.1, 9.0, 9.3, 9.3)),
    "Glucose": ("2345-7", "mg/dL", 70, 140, (136, 131, 138, 168, 124, 118)),
    "Hemoglobin": ("718-7", "g/dL", 12, 15.5, (None, 10.9, 10.7, 10.6, 11.2, 11.4)),
    "White cells": ("6690-2", "10*9/L", 4, 11, (None, 6.8, 7.4, 8.9, 6.5, 6.1)),
    "Platelets": ("777-3", "10*9/L", 150, 400, (None, 231, 224, 218, 240, 236)),
    "NT-proBNP": ("33762-6", "pg/mL", None, 450, (None, 2140, None, 6820, None, 1260)),
    "HbA1c": ("4548-4", "%", 4, 5.6, (None, None, None, None, 7.2, None)),
    "TSH": ("3016-3", "m[IU]/L", 0.4, 4.5, (None, None, None, 2.9, 2.4, None)),
    "Troponin T": ("6598-7", "ng/L", None, 14, ()),
    "INR": ("6301-6", "1", 0.8, 1.2, ()),
    "ALT": ("1742-6", "U/L", 7, 45, ()),
}
"""Each test's LOINC code, unit and range, and the old patient's values at `DRAWS`."""
DRAWS: Final = ((RIVERSIDE, 0), (NORTHGATE, 7), (NORTHGATE, 11), (NORTHGATE, 14), (RIVERSIDE, 48), (ANNA, 83))
PANELS: Final = {"Metabolic panel": ("24323-8", [*TESTS][:9]), "Blood count": ("58410-2", [*TESTS][9:12])}
CRITICAL_VALUES: Final = {"Potassium": 6.2, "Troponin T": 100}
PROBLEMS: Final = (
    ("I50.2", "Heart failure, reduced EF", 4, SITES),
    ("I63.9", "Ischemic stroke", 5, (ANNA,)),
    ("I48.9", "Atrial fibrillation", 6, SITES),
    ("N18.3", "Chronic kidney disease 3b", 7, (RIVERSIDE, NORTHGATE)),
    ("E11.9", "Type 2 diabetes", 17, (RIVERSIDE, ANNA)),
    ("D63.1", "Anemia of kidney disease", 2, (RIVERSIDE,)),
    ("I49.5", "Sick sinus syndrome", 3, (ANNA,)),
    ("E03.9", "Hypothyroidism", 15, (RIVERSIDE,)),
    ("I10", "Hypertension", 28, SITES),
)
"""Each problem's ICD-10 code, its name, its age in years, and the hospitals that have recorded it."""
PAST_PROBLEMS: Final = ("Pneumonia", "Wrist fracture", "Cataract", "Shingles", "Gallstones", "Gout")
PAST_MEDICINES: Final = ("Warfarin 5 mg", "Amlodipine 5 mg", "Doxycycline 100 mg", "Omeprazole 20 mg")
MEDICINES: Final = {
    "Apixaban 2.5 mg": "twice a day",
    "Atorvastatin 40 mg": "every evening",
    "Bisoprolol 2.5 mg": "every morning",
    "Levothyroxine 50 micrograms": "every morning",
    "Ramipril 5 mg": "every morning",
}
LETTER: Final = b"We treated decompensated heart failure. Please check her potassium in one week."


def _concept(system: str, code: str, text: str = "") -> Resource:
    return {"coding": [{"system": system, "code": code}], **({"text": text} if text else {})}


def _quantity(value: float, unit: str) -> Resource:
    return {"value": value, "system": "http://unitsofmeasure.org", "code": unit}


class Feed:
    """One hospital's transaction about one patient."""

    def __init__(self, account: bytes, now: datetime) -> None:
        self._patient, self._now = {"reference": f"Patient/{account.hex()}"}, now
        self._entries: list[Resource] = []

    def bundle(self) -> Resource:
        """Return the transaction."""
        return {"resourceType": "Bundle", "type": "transaction", "entry": self._entries}

    def time(self, days_ago: float) -> str:
        """Return a FHIR instant."""
        return (self._now - timedelta(days=days_ago)).isoformat(timespec="seconds")

    def add(self, resource_type: str, **elements: Any) -> Resource:
        """Add a resource, and return a reference to it."""
        subject = "patient" if resource_type in ("AllergyIntolerance", "Device") else "subject"
        resource = {"resourceType": resource_type, subject: self._patient, **elements}
        url = uuid.uuid4().urn
        request = {"method": "POST", "url": resource_type}
        self._entries.append({"fullUrl": url, "resource": resource, "request": request})
        return {"reference": url}

    def order(self, name: str, doctor: bytes, days_ago: float = 0.1) -> Resource:
        """Add a doctor's order for a test or a panel, and return the element that links a result to it."""
        code = _concept(LOINC, PANELS[name][0] if name in PANELS else TESTS[name][0], name)
        order = self.add(
            "ServiceRequest", status="active", intent="order", authoredOn=self.time(days_ago), code=code,
            category=[_concept(SNOMED, "108252007")], requester={"reference": f"Practitioner/{doctor.hex()}"},
        )  # fmt: skip
        return {"basedOn": [order]}

    def result(self, name: str, value: float, days_ago: float, **elements: Any) -> Resource:
        """Add a laboratory result with its range and flag."""
        code, unit, low, high, _ = TESTS[name]
        flag = "H" if high and value > high else "L" if low and value < low else "N"
        flag = "HH" if value >= CRITICAL_VALUES.get(name, value + 1) else flag
        limits = {end: _quantity(limit, unit) for end, limit in (("low", low), ("high", high)) if limit}
        return self.add(
            "Observation", status="final", category=[_concept(f"{HL7}observation-category", "laboratory")],
            code=_concept(LOINC, code, name), effectiveDateTime=self.time(days_ago), referenceRange=[limits],
            valueQuantity=_quantity(value, unit), interpretation=[_concept(f"{HL7}v3-ObservationInterpretation", flag)],
            **elements,
        )  # fmt: skip

    def draw(self, values: dict[str, float], days_ago: float, **elements: Any) -> None:
        """Add the results of one blood draw, and a report for each panel."""
        results = {name: self.result(name, value, days_ago, **elements) for name, value in values.items()}
        for panel, (code, names) in PANELS.items():
            if members := [results[name] for name in names if name in results]:
                self.add(
                    "DiagnosticReport", status="final", code=_concept(LOINC, code, panel), result=members,
                    effectiveDateTime=self.time(days_ago), **elements,
                )  # fmt: skip

    def medicine(self, name: str, dosage: str, days_ago: float, status: str = "active") -> Resource:
        """Add an order for a medicine."""
        return self.add(
            "MedicationRequest", status=status, intent="order", authoredOn=self.time(days_ago),
            medicationCodeableConcept={"text": name}, dosageInstruction=[{"text": dosage}],
        )  # fmt: skip

    def problem(self, code: Resource, years_ago: int, status: str = "active") -> None:
        """Add an entry of the problem list."""
        onset = self.time(years_ago * YEAR_DAYS + 100)[:10]
        clinical_status = _concept(f"{HL7}condition-clinical", status)
        self.add("Condition", clinicalStatus=clinical_status, code=code, onsetDateTime=onset)

    def allergy(self, code: Resource, reaction: str, criticality: str) -> None:
        """Add an allergy."""
        self.add(
            "AllergyIntolerance", clinicalStatus=_concept(f"{HL7}allergyintolerance-clinical", "active"), code=code,
            criticality=criticality, reaction=[{"manifestation": [{"text": reaction}]}],
            recordedDate=self.time(12 * YEAR_DAYS)[:10],
        )  # fmt: skip


def old_patients_feeds(account: bytes, doctor: bytes, now: datetime) -> dict[DemoSite, Feed]:
    """Return each hospital's records of a woman whose potassium rises after a stay for heart failure."""
    feeds = {site: Feed(account, now) for site in SITES}
    for code, name, years_ago, sites in PROBLEMS:
        for site in sites:
            feeds[site].problem(_concept(ICD_10, code, name), years_ago)
    for index, (site, days_ago) in enumerate(DRAWS):
        order = {} if days_ago else feeds[site].order("Metabolic panel", doctor)
        feeds[site].draw(_values_at(index, TESTS), days_ago + 0.08, **order)
    for years_ago in range(1, 13):
        feeds[SITES[years_ago % 2]].draw(_values_at(4 + years_ago % 2, [*TESTS][:12]), years_ago * YEAR_DAYS)
    feeds[ANNA].allergy(_concept(SNOMED, "764146007", "Penicillin"), "anaphylaxis", "high")
    feeds[ANNA].add("Device", status="active", type=_concept(SNOMED, "14106009", "Pacemaker"))
    _add_practice(feeds[RIVERSIDE])
    _add_stay(feeds[NORTHGATE])
    return feeds


def _values_at(draw_index: int, names: Iterable[str]) -> dict[str, float]:
    return {name: value for name in names if TESTS[name][4] and (value := TESTS[name][4][draw_index])}


def _add_practice(feed: Feed) -> None:
    feed.allergy(_concept(SNOMED, "387494007", "Codeine"), "vomiting", "low")
    for index, name in enumerate(PAST_PROBLEMS):
        feed.problem({"text": name}, 3 + 2 * index, "resolved")
    for index, name in enumerate(PAST_MEDICINES):
        feed.medicine(name, "once a day", (2 + index) * YEAR_DAYS, "completed")
    for name, dosage in {**MEDICINES, "Metformin 500 mg": "twice a day"}.items():
        feed.medicine(name, dosage, 48)
    feed.medicine("Furosemide", "20 mg every morning", 48, "stopped")
    vital_sign = {"status": "final", "effectiveDateTime": feed.time(0.085)}
    category = [_concept(f"{HL7}observation-category", "vital-signs")]
    pressures = [
        {"code": _concept(LOINC, code, f"{name} blood pressure"), "valueQuantity": _quantity(value, "mm[Hg]")}
        for code, name, value in (("8480-6", "Systolic", 108), ("8462-4", "Diastolic", 64))
    ]
    for code, value in (
        (_concept(LOINC, "85354-9", "Blood pressure"), {"component": pressures}),
        (_concept(LOINC, "8867-4", "Pulse"), {"valueQuantity": _quantity(62, "/min")}),
        (_concept(LOINC, "29463-7", "Weight"), {"valueQuantity": _quantity(56.2, "kg")}),
    ):
        feed.add("Observation", code=code, category=category, **vital_sign, **value)


def _add_stay(feed: Feed) -> None:
    discharged = feed.time(
        DISCHARGED_DAYS_AGO - 0.1
    )  # After a full week, the inbox would treat it as history.
    stay = feed.add(
        "Encounter", status="finished", period={"start": feed.time(ADMITTED_DAYS_AGO + 0.1), "end": discharged},
        reasonCode=[{"text": "Decompensated heart failure"}],
        hospitalization={"dischargeDisposition": {"text": "Discharged home"}},
        **{"class": {"system": f"{HL7}v3-ActCode", "code": "IMP"}},
    )  # fmt: skip
    orders = [
        feed.medicine("Spironolactone 25 mg", "every morning", 11),
        feed.medicine("Furosemide", "40 mg every morning", DISCHARGED_DAYS_AGO),
        *(feed.medicine(name, dosage, DISCHARGED_DAYS_AGO) for name, dosage in MEDICINES.items()),
    ]
    feed.add(
        "List", status="current", mode="snapshot", code=_concept(LOINC, "10183-2", "Discharge medicines"),
        date=discharged, entry=[{"item": order} for order in orders],
    )  # fmt: skip
    feed.add(
        "DiagnosticReport", status="final", code=_concept(LOINC, "42148-7", "Echocardiogram"),
        effectiveDateTime=feed.time(13), conclusion="Ejection fraction 35%, moderate mitral regurgitation.",
    )  # fmt: skip
    feed.add(
        "DocumentReference", status="current", type=_concept(LOINC, "18842-5", "Discharge letter"), date=discharged,
        content=[{"attachment": {"contentType": "text/plain", "data": base64.b64encode(LETTER).decode()}}],
        context={"encounter": [stay]},
    )  # fmt: skip


def inbox_feed(account: bytes, doctor: bytes, now: datetime, test: str, values: tuple[float, float]) -> Feed:
    """Return a result that has become abnormal, its earlier value, and six normal results from separate draws."""
    feed = Feed(account, now)
    feed.result(test, values[0], 5, **feed.order(test, doctor, 6))
    feed.result(test, values[1], 0.02, **feed.order(test, doctor))
    for index, name in enumerate(("Sodium", "Calcium", "TSH", "Platelets", "White cells", "Glucose")):
        feed.result(name, TESTS[name][4][4] or 0, 0.3 * (index + 1), **feed.order(name, doctor))
    return feed
