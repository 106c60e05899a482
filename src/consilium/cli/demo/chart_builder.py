"""Build one hospital's part of a demo chart as a FHIR transaction bundle, with dates relative to a given day."""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from datetime import date, timedelta
from typing import Any, Final, NamedTuple
from uuid import NAMESPACE_URL, uuid5

from consilium.testkit.synthetic.terms import LOINC, RXNORM, SNOMED, TERMINOLOGY, UCUM

CVX: Final = "http://hl7.org/fhir/sid/cvx"

Json = dict[str, Any]


class Measure(NamedTuple):
    """A laboratory test or vital sign. `unit` is a UCUM code, and `normal` is the reference range, if it has one."""

    loinc: str
    name: str
    unit: str
    normal: tuple[float, float] | None = None


def concept(system: str, code: str, text: str = "") -> Json:
    """Return a CodeableConcept with one coding."""
    if not text:
        return {"coding": [{"system": system, "code": code}]}
    return {"coding": [{"system": system, "code": code, "display": text}], "text": text}


class ChartBuilder:
    """Collects a hospital's records of one patient. Each record belongs to the latest `visit`, and has its date."""

    def __init__(self, hospital: str, doctor: str, patient: Json, today: date) -> None:
        self._hospital_name, self._today = hospital, today
        self._entries: list[Json] = []
        self._day = today
        self._context: Json = {}
        self.hospital = self.add("Organization", hospital, name=hospital)
        name = {"text": f"Dr. {doctor}", "prefix": ["Dr."], "family": doctor}
        self.doctor = self.add("Practitioner", f"Dr. {doctor}", name=[name])
        self.patient = self.add("Patient", **patient, managingOrganization=self.hospital)

    def bundle(self) -> bytes:
        """Return the records as a transaction bundle."""
        return json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": self._entries}).encode()

    def add(self, resource_type: str, display: str = "", /, **fields: Any) -> Json:
        """Add a resource, and return a reference to it."""
        resource_id = uuid5(NAMESPACE_URL, f"consilium:demo/{self._hospital_name}/{len(self._entries)}")
        resource = {"resourceType": resource_type, "id": str(resource_id), **fields}
        request = {"method": "POST", "url": resource_type}
        self._entries.append({"fullUrl": resource_id.urn, "resource": resource, "request": request})
        return {"reference": resource_id.urn} | ({"display": display} if display else {})

    def visit(self, days_ago: int, title: str, *, is_emergency: bool = False) -> None:
        """Add a finished encounter."""
        self._day = self._today - timedelta(days=days_ago)
        kind = {"system": f"{TERMINOLOGY}/v3-ActCode", "code": "EMER" if is_emergency else "AMB"}
        encounter = self.add(
            "Encounter",
            status="finished",
            type=[{"text": title}],
            subject=self.patient,
            participant=[{"individual": self.doctor}],
            period={"start": self.day, "end": self.day},
            serviceProvider=self.hospital,
            **{"class": kind},
        )
        self._context = {"subject": self.patient, "encounter": encounter}

    @property
    def day(self) -> str:
        """The date of the latest visit."""
        return self._day.isoformat()

    def allergy(self, snomed: str, name: str, reaction: str) -> None:
        """Add a severe allergy to a medication."""
        self.add(
            "AllergyIntolerance",
            clinicalStatus=concept(f"{TERMINOLOGY}/allergyintolerance-clinical", "active"),
            verificationStatus=concept(f"{TERMINOLOGY}/allergyintolerance-verification", "confirmed"),
            category=["medication"],
            criticality="high",
            code=concept(SNOMED, snomed, name),
            patient=self.patient,
            recordedDate=self.day,
            reaction=[{"manifestation": [{"text": reaction}], "severity": "severe"}],
        )

    def condition(self, snomed: str, name: str) -> None:
        """Add an active problem."""
        self.add(
            "Condition",
            clinicalStatus=concept(f"{TERMINOLOGY}/condition-clinical", "active"),
            verificationStatus=concept(f"{TERMINOLOGY}/condition-ver-status", "confirmed"),
            category=[concept(f"{TERMINOLOGY}/condition-category", "problem-list-item")],
            code=concept(SNOMED, snomed, name),
            onsetDateTime=self.day,
            **self._context,
        )

    def medication(self, rxnorm: str, name: str, directions: str) -> None:
        """Add an active order."""
        self.add(
            "MedicationRequest",
            status="active",
            intent="order",
            medicationCodeableConcept=concept(RXNORM, rxnorm, name),
            authoredOn=self.day,
            requester=self.doctor,
            dosageInstruction=[{"text": directions}],
            **self._context,
        )

    def procedure(self, snomed: str, name: str, outcome: str) -> None:
        """Add a completed procedure."""
        self.add(
            "Procedure",
            status="completed",
            code=concept(SNOMED, snomed, name),
            performedDateTime=self.day,
            outcome={"text": outcome},
            **self._context,
        )

    def vaccination(self, cvx: str, name: str) -> None:
        """Add a vaccine dose."""
        self.add(
            "Immunization",
            status="completed",
            vaccineCode=concept(CVX, cvx, name),
            patient=self.patient,
            occurrenceDateTime=self.day,
        )

    def results(
        self, measures: Sequence[Measure], values: Sequence[float], category: str = "laboratory"
    ) -> None:
        """Add one observation for each measure."""
        for measure, value in zip(measures, values, strict=True):
            fields: Json = {"valueQuantity": _quantity(value, measure.unit)}
            if measure.normal is not None:
                low, high = measure.normal
                flag = "H" if value > high else "L" if value < low else "N"
                fields["interpretation"] = [concept(f"{TERMINOLOGY}/v3-ObservationInterpretation", flag)]
                fields["referenceRange"] = [
                    {"low": _quantity(low, measure.unit), "high": _quantity(high, measure.unit)}
                ]
            self._observation(category, measure.loinc, measure.name, fields)

    def blood_pressure(self, systolic: int, diastolic: int) -> None:
        """Add a blood pressure."""
        parts = (("8480-6", "Systolic", systolic), ("8462-4", "Diastolic", diastolic))
        components = [
            {
                "code": concept(LOINC, code, f"{name} blood pressure"),
                "valueQuantity": _quantity(value, "mm[Hg]"),
            }
            for code, name, value in parts
        ]
        self._observation("vital-signs", "85354-9", "Blood pressure", {"component": components})

    def letter(self, title: str, text: str) -> None:
        """Add a consultation note without a security label, as a hospital's system sends it."""
        attachment = {
            "contentType": "text/plain",
            "title": title,
            "data": base64.b64encode(text.encode()).decode(),
        }
        self.add(
            "DocumentReference",
            status="current",
            type=concept(LOINC, "11488-4") | {"text": title},
            subject=self.patient,
            date=f"{self.day}T12:00:00Z",
            author=[self.doctor],
            content=[{"attachment": attachment}],
            context={"encounter": [self._context["encounter"]]},
        )

    def appointment(self, days_ahead: int, title: str) -> None:
        """Add a booked appointment with the hospital's doctor."""
        day = self._today + timedelta(days=days_ahead)
        self.add(
            "Appointment",
            status="booked",
            description=title,
            start=f"{day}T14:00:00Z",
            end=f"{day}T14:30:00Z",
            participant=[{"actor": actor, "status": "accepted"} for actor in (self.patient, self.doctor)],
        )

    def _observation(self, category: str, loinc: str, name: str, fields: Json) -> None:
        self.add(
            "Observation",
            status="final",
            category=[concept(f"{TERMINOLOGY}/observation-category", category)],
            code=concept(LOINC, loinc, name),
            effectiveDateTime=self.day,
            **self._context,
            **fields,
        )


def _quantity(value: float, unit: str) -> Json:
    return {"value": value, "unit": unit.replace("[Hg]", "Hg"), "system": UCUM, "code": unit}
