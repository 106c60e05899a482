"""Generate synthetic patients as FHIR R4 transaction bundles. A seed produces the same bytes on every platform.

For demonstrations, tests and benchmarks where real exports are absent. Nothing here comes from a real person. No
clock and no library generator of random numbers: the numbers are SHA-256 of seed and counter, so they cannot change
with a version of Python. Resources refer only to earlier ones, so a bundle can be cut after any number of them.

The bytes are varied on purpose, as those of real exports are: compact or indented, CRLF or LF, escaped or plain,
decimals with trailing zeros, names beyond ASCII. A pipeline that re-serialises what it records shows at once.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import count, islice
from typing import Any, Final
from uuid import UUID

from consilium.testkit.synthetic.layout import LAYOUTS, serialise_json
from consilium.testkit.synthetic.terms import (
    ALLERGIES,
    CONDITIONS,
    DOCUMENTS,
    FAMILY_NAMES,
    GIVEN_NAMES,
    LABORATORY,
    LOINC,
    MEDICATIONS,
    PROCEDURES,
    RXNORM,
    SNOMED,
    TERMINOLOGY,
    TOWNS,
    UCUM,
    VACCINES,
    VITAL_SIGNS,
    Measure,
)

RESOURCES_MIN: Final = 4
RESOURCES_DEFAULT: Final = 60
FIRST_VISIT: Final = datetime(2019, 3, 4, 8, 30, tzinfo=UTC)

_Resource = dict[str, Any]


def generate_bundle(seed: int, resources: int = RESOURCES_DEFAULT) -> bytes:
    """Generate one patient as a transaction bundle with exactly `resources` entries (at least RESOURCES_MIN).

    The seed also picks the layout: four consecutive seeds show all of them.
    """
    if resources < RESOURCES_MIN:
        raise ValueError(f"a bundle has at least {RESOURCES_MIN} resources, not {resources}")
    patient_generator = _Patient(SeededRandom(f"patient/{seed}"))
    bundle = {
        "resourceType": "Bundle",
        "type": "transaction",
        "entry": [
            {
                "fullUrl": f"urn:uuid:{resource['id']}",
                "resource": resource,
                "request": {"method": "POST", "url": resource["resourceType"]},
            }
            for resource in islice(patient_generator.resources(), resources)
        ],
    }
    layout = LAYOUTS[seed % len(LAYOUTS)]
    return (serialise_json(bundle, layout) + layout.newline).encode("utf-8")


def generate_population(seed: int, patients: int, resources: int = RESOURCES_DEFAULT) -> tuple[bytes, ...]:
    """Generate `patients` bundles of different patients, each with 0.5 to 1.5 times `resources` entries."""
    rng = SeededRandom(f"population/{seed}")
    first_seed = rng.below(2**48) // len(LAYOUTS) * len(LAYOUTS)
    sizes = [max(RESOURCES_MIN, resources // 2 + rng.below(resources + 1)) for _ in range(patients)]
    return tuple(generate_bundle(first_seed + position, size) for position, size in enumerate(sizes))


class SeededRandom:
    """A reproducible pseudorandom generator, SHA-256(label / counter), whose output must never change."""

    def __init__(self, label: str) -> None:
        self._label = label
        self._counter = count()

    def next_block(self) -> bytes:
        return hashlib.sha256(f"consilium/synthetic/{self._label}/{next(self._counter)}".encode()).digest()

    def below(self, limit: int) -> int:
        return int.from_bytes(self.next_block()[:16], "big") % limit

    def one_of[T](self, items: Sequence[T]) -> T:
        return items[self.below(len(items))]

    def uuid(self) -> str:
        return str(UUID(bytes=self.next_block()[:16], version=4))


class _Patient:
    """One synthetic patient, as an endless stream of resources."""

    def __init__(self, rng: SeededRandom) -> None:
        self._rng = rng
        self._ids = {name: rng.uuid() for name in ("Patient", "Organization", "Practitioner")}
        self._visit_time = FIRST_VISIT + timedelta(days=rng.below(300), minutes=rng.below(400))
        self._encounter_id = ""

    def resources(self) -> Iterator[_Resource]:
        yield self._person()
        yield self._organization()
        yield self._practitioner()
        yield self._allergy()
        while True:
            yield from self._visit()

    def _visit(self) -> Iterator[_Resource]:
        self._visit_time += timedelta(days=20 + self._rng.below(70), minutes=self._rng.below(60))
        yield self._encounter_resource()
        if self._rng.below(3) == 0:
            yield self._condition()
        for measure in VITAL_SIGNS:
            yield self._observation(measure, "vital-signs")
        yield self._blood_pressure()
        if self._rng.below(2) == 0:
            results = [self._observation(measure, "laboratory") for measure in LABORATORY]
            yield from results
            yield self._report(results)
        if self._rng.below(2) == 0:
            yield self._medication_request()
        if self._rng.below(3) == 0:
            yield self._immunization()
        if self._rng.below(4) == 0:
            yield self._procedure()
        yield self._document()

    def _new_resource(self, resource_type: str, resource_id: str | None = None) -> _Resource:
        return {"resourceType": resource_type, "id": resource_id or self._rng.uuid()}

    def _reference_to(self, resource_type: str) -> _Resource:
        return {"reference": f"urn:uuid:{self._ids[resource_type]}"}

    def _encounter_reference(self) -> _Resource:
        return {"reference": f"urn:uuid:{self._encounter_id}"}

    def _time(self, minutes: int = 0) -> str:
        return (self._visit_time + timedelta(minutes=minutes)).isoformat()

    def _person(self) -> _Resource:
        given, family = self._rng.one_of(GIVEN_NAMES), self._rng.one_of(FAMILY_NAMES)
        town, country = self._rng.one_of(TOWNS)
        birth_date = f"{1935 + self._rng.below(80)}-{1 + self._rng.below(12):02}-{1 + self._rng.below(28):02}"
        record_number = f"{self._rng.below(10**9):09}"
        return self._new_resource("Patient", self._ids["Patient"]) | {
            "text": {
                "status": "generated",
                "div": f'<div xmlns="http://www.w3.org/1999/xhtml">{given} {family}, an invented patient</div>',
            },
            "identifier": [
                {
                    "type": {"coding": [{"system": f"{TERMINOLOGY}/v2-0203", "code": "MR"}]},
                    "system": "https://hospital.example/medical-record-number",
                    "value": record_number,
                }
            ],
            "active": True,
            "name": [{"use": "official", "family": family, "given": [given]}],
            "gender": self._rng.one_of(("female", "male", "other", "unknown")),
            "birthDate": birth_date,
            "_birthDate": {
                "extension": [
                    {
                        "url": "http://hl7.org/fhir/StructureDefinition/patient-birthTime",
                        "valueDateTime": f"{birth_date}T04:{self._rng.below(60):02}:00Z",
                    }
                ]
            },
            "address": [{"line": [f"№ {1 + self._rng.below(200)}"], "city": town, "country": country}],
            "managingOrganization": self._reference_to("Organization"),
        }

    def _organization(self) -> _Resource:
        town, country = self._rng.one_of(TOWNS)
        return self._new_resource("Organization", self._ids["Organization"]) | {
            "active": True,
            "name": f"Example Hospital of {town}",
            "telecom": [{"system": "url", "value": "https://hospital.example/"}],
            "address": [{"city": town, "country": country}],
        }

    def _practitioner(self) -> _Resource:
        return self._new_resource("Practitioner", self._ids["Practitioner"]) | {
            "name": [
                {
                    "family": self._rng.one_of(FAMILY_NAMES),
                    "given": [self._rng.one_of(GIVEN_NAMES)],
                    "prefix": ["Dr."],
                }
            ],
            "gender": self._rng.one_of(("female", "male")),
        }

    def _allergy(self) -> _Resource:
        code, display = self._rng.one_of(ALLERGIES)
        return self._new_resource("AllergyIntolerance") | {
            "clinicalStatus": _concept(f"{TERMINOLOGY}/allergyintolerance-clinical", "active"),
            "verificationStatus": _concept(f"{TERMINOLOGY}/allergyintolerance-verification", "confirmed"),
            "type": "allergy",
            "criticality": self._rng.one_of(("low", "high")),
            "code": _concept(SNOMED, code, display),
            "patient": self._reference_to("Patient"),
            "recordedDate": self._time(),
        }

    def _encounter_resource(self) -> _Resource:
        self._encounter_id = self._rng.uuid()
        return self._new_resource("Encounter", self._encounter_id) | {
            "status": "finished",
            "class": {"system": f"{TERMINOLOGY}/v3-ActCode", "code": "AMB"},
            "type": [_concept(SNOMED, "185349003", "Encounter for check up")],
            "subject": self._reference_to("Patient"),
            "participant": [{"individual": self._reference_to("Practitioner")}],
            "period": {"start": self._time(), "end": self._time(45)},
            "serviceProvider": self._reference_to("Organization"),
        }

    def _condition(self) -> _Resource:
        code, display = self._rng.one_of(CONDITIONS)
        status = self._rng.one_of(("active", "resolved", "remission"))
        abatement = {} if status == "active" else {"abatementDateTime": self._time(30)[:10]}
        return (
            self._new_resource("Condition")
            | {
                "clinicalStatus": _concept(f"{TERMINOLOGY}/condition-clinical", status),
                "verificationStatus": _concept(f"{TERMINOLOGY}/condition-ver-status", "confirmed"),
                "category": [_concept(f"{TERMINOLOGY}/condition-category", "encounter-diagnosis")],
                "code": _concept(SNOMED, code, display),
                "subject": self._reference_to("Patient"),
                "encounter": self._encounter_reference(),
                "onsetDateTime": self._time()[:7],
            }
            | abatement
        )

    def _quantity(self, measure: Measure) -> _Resource:
        step_count = int((measure.high - measure.low) / measure.step)
        value = measure.low + measure.step * self._rng.below(step_count + 1)
        return {"value": value, "unit": measure.unit, "system": UCUM, "code": measure.unit}

    def _observation(self, measure: Measure, category: str) -> _Resource:
        return self._new_resource("Observation") | {
            "status": "final",
            "category": [_concept(f"{TERMINOLOGY}/observation-category", category)],
            "code": _concept(LOINC, measure.code, measure.display),
            "subject": self._reference_to("Patient"),
            "encounter": self._encounter_reference(),
            "effectiveDateTime": self._time(5),
            "issued": self._time(9).replace("+00:00", ".250Z"),
            "valueQuantity": self._quantity(measure),
        }

    def _blood_pressure(self) -> _Resource:
        components = (
            Measure("8480-6", "Systolic blood pressure", "mm[Hg]", Decimal(95), Decimal(165), Decimal(1)),
            Measure("8462-4", "Diastolic blood pressure", "mm[Hg]", Decimal(55), Decimal(98), Decimal(1)),
        )
        return self._new_resource("Observation") | {
            "status": "final",
            "category": [_concept(f"{TERMINOLOGY}/observation-category", "vital-signs")],
            "code": _concept(LOINC, "85354-9", "Blood pressure panel"),
            "subject": self._reference_to("Patient"),
            "encounter": self._encounter_reference(),
            "effectiveDateTime": self._time(6),
            "component": [
                {
                    "code": _concept(LOINC, component.code, component.display),
                    "valueQuantity": self._quantity(component),
                }
                for component in components
            ],
        }

    def _report(self, results: Sequence[_Resource]) -> _Resource:
        return self._new_resource("DiagnosticReport") | {
            "status": "final",
            "code": _concept(LOINC, "51990-0", "Basic metabolic panel"),
            "subject": self._reference_to("Patient"),
            "encounter": self._encounter_reference(),
            "effectiveDateTime": self._time(5),
            "issued": self._time(12),
            "performer": [self._reference_to("Organization")],
            "result": [{"reference": f"urn:uuid:{result['id']}"} for result in results],
            "conclusion": "Nothing remarkable. No change to therapy.",
        }

    def _medication_request(self) -> _Resource:
        code, display = self._rng.one_of(MEDICATIONS)
        return self._new_resource("MedicationRequest") | {
            "status": self._rng.one_of(("active", "completed", "stopped")),
            "intent": "order",
            "contained": [{"resourceType": "Medication", "id": "m", "code": _concept(RXNORM, code, display)}],
            "medicationReference": {"reference": "#m"},
            "subject": self._reference_to("Patient"),
            "encounter": self._encounter_reference(),
            "authoredOn": self._time(20),
            "requester": self._reference_to("Practitioner"),
            "dosageInstruction": [
                {
                    "text": "one tablet daily",
                    "timing": {"repeat": {"frequency": 1, "period": Decimal("1.0"), "periodUnit": "d"}},
                }
            ],
        }

    def _immunization(self) -> _Resource:
        code, display = self._rng.one_of(VACCINES)
        return self._new_resource("Immunization") | {
            "status": "completed",
            "vaccineCode": _concept("http://hl7.org/fhir/sid/cvx", code, display),
            "patient": self._reference_to("Patient"),
            "encounter": self._encounter_reference(),
            "occurrenceDateTime": self._time(25),
            "primarySource": True,
            "doseQuantity": {"value": Decimal("0.50"), "system": UCUM, "code": "mL"},
        }

    def _procedure(self) -> _Resource:
        code, display = self._rng.one_of(PROCEDURES)
        return self._new_resource("Procedure") | {
            "status": "completed",
            "code": _concept(SNOMED, code, display),
            "subject": self._reference_to("Patient"),
            "encounter": self._encounter_reference(),
            "performedPeriod": {"start": self._time(10), "end": self._time(35)},
            "performer": [{"actor": self._reference_to("Practitioner")}],
        }

    def _document(self) -> _Resource:
        title, sentences = self._rng.one_of(DOCUMENTS)
        lines = [self._rng.one_of(sentences) for _ in range(3 + self._rng.below(12))]
        text = f"{title}\n\n" + "\n".join(lines) + "\n"
        content = text.encode("utf-8")
        return self._new_resource("DocumentReference") | {
            "status": "current",
            "type": _concept(LOINC, "34108-1", "Outpatient note"),
            "subject": self._reference_to("Patient"),
            "date": self._time(40),
            "author": [self._reference_to("Practitioner")],
            "content": [
                {
                    "attachment": {
                        "contentType": "text/plain; charset=utf-8",
                        "data": base64.b64encode(content).decode("ascii"),
                        "size": len(content),
                        "hash": base64.b64encode(hashlib.sha1(content).digest()).decode("ascii"),
                        "title": title,
                    }
                }
            ],
            "context": {"encounter": [self._encounter_reference()]},
        }


def _concept(system: str, code: str, display: str | None = None) -> _Resource:
    coding = {"system": system, "code": code}
    return {"coding": [coding | {"display": display}], "text": display} if display else {"coding": [coding]}
