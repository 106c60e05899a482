"""Synthetic patients with records for every way in which the classifier detects sensitivity, and the expected
categories.

Real exports rarely have security labels. These records use labels, codes, links, free text and confidentiality
flags, and some are sensitive for none of these reasons. The expected categories are model-labelled, and do not come
from the classifier. The same seed gives the same bytes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import timedelta
from typing import Any, Final, NamedTuple

from consilium.formats.fhir.builders import coded
from consilium.testkit.synthetic.layout import LAYOUTS, serialise_json
from consilium.testkit.synthetic.patients import FIRST_VISIT, SeededRandom
from consilium.testkit.synthetic.terms import (
    DOCUMENTS,
    FAMILY_NAMES,
    GIVEN_NAMES,
    LOINC,
    RXNORM,
    SNOMED,
    TERMINOLOGY,
)

ADULT_BORN: Final = "1978-05-17"
MINOR_BORN: Final = "2004-05-17"
"""The birth date of the minor patient, who is fifteen years old during most of the visits."""
ICD10CM: Final = "http://hl7.org/fhir/sid/icd-10-cm"
CONFIDENTIALITY: Final = f"{TERMINOLOGY}/v3-Confidentiality"
SENSITIVITY: Final = f"{TERMINOLOGY}/v3-ActCode"
CONFIDENTIAL_FOR_MINORS: Final = ("psychiatry", "substance-use", "hiv", "reproductive", "violence")

_Resource = dict[str, Any]


class LabelledBundle(NamedTuple):
    """A transaction bundle, and the names of the expected sensitivity categories of each of its entries."""

    raw: bytes
    expected: tuple[frozenset[str], ...]


def generate_labelled(seed: int, *, minor: bool = False) -> LabelledBundle:
    """Generate an adult or a fifteen-year-old with one record of every kind, in an order that the seed selects."""
    generator = _ChartGenerator(SeededRandom(f"labelled/{seed}/{minor}"), minor)
    entries = generator.entries()
    bundle = {
        "resourceType": "Bundle",
        "type": "transaction",
        "entry": [
            {
                "fullUrl": f"urn:uuid:{resource['id']}",
                "resource": resource,
                "request": {"method": "POST", "url": resource["resourceType"]},
            }
            for resource, _ in entries
        ],
    }
    layout = LAYOUTS[seed % len(LAYOUTS)]
    raw = (serialise_json(bundle, layout) + layout.newline).encode("utf-8")
    return LabelledBundle(raw, tuple(frozenset(categories) for _, categories in entries))


class _ChartGenerator:
    def __init__(self, rng: SeededRandom, minor: bool) -> None:
        self._rng = rng
        self._minor = minor
        self._current_time = FIRST_VISIT + timedelta(days=rng.below(200))
        self._patient_id = rng.uuid()

    def entries(self) -> list[tuple[_Resource, set[str]]]:
        """Return the patient's entry, then each group's entries. References point only to earlier entries."""
        groups: list[Callable[[], list[tuple[_Resource, set[str]]]]] = [
            self._labels, self._codes, self._confidentiality, self._linked, self._texts, self._harmless,
        ]  # fmt: skip
        entries = [(self._person(), {"general"})]
        while groups:
            entries += groups.pop(self._rng.below(len(groups)))()
        return [(resource, self._with_age(resource, categories)) for resource, categories in entries]

    def _with_age(self, resource: _Resource, categories: set[str]) -> set[str]:
        is_confidential = (
            self._minor and resource["resourceType"] != "Patient" and categories & {*CONFIDENTIAL_FOR_MINORS}
        )
        return categories | {"adolescent-confidential"} if is_confidential else categories

    def _labels(self) -> list[tuple[_Resource, set[str]]]:
        return [
            (self._observation("8867-4", SENSITIVITY, "PSY"), {"psychiatry"}),
            (self._observation("8867-4", SENSITIVITY, "ETHUD"), {"substance-use"}),
            (self._observation("8867-4", SENSITIVITY, "OPIOIDUD"), {"substance-use"}),
            (self._observation("718-7", SENSITIVITY, "HIV"), {"hiv"}),
            (self._observation("718-7", SENSITIVITY, "SEX"), {"reproductive"}),
            (self._observation("718-7", SENSITIVITY, "GDIS"), {"genetics"}),
            (self._note(SENSITIVITY, "SDV"), {"violence"}),
            (self._observation("8867-4", SENSITIVITY, "BH"), {"psychiatry", "substance-use"}),
            (self._observation("8867-4", SENSITIVITY, "NEWLABEL"), {"restricted"}),
            (self._observation("75622-1", SENSITIVITY, "PSY"), {"psychiatry", "hiv"}),
        ]

    def _codes(self) -> list[tuple[_Resource, set[str]]]:
        return [
            (self._condition(SNOMED, "35489007"), {"psychiatry"}),
            (self._condition(ICD10CM, "F32.9"), {"psychiatry"}),
            (self._condition(ICD10CM, "F1020"), {"substance-use"}),
            (self._condition(SNOMED, "86406008"), {"hiv"}),
            (self._condition(SNOMED, "72892002"), {"reproductive"}),
            (self._condition(SNOMED, "706893006"), {"violence"}),
            (self._observation("55233-1"), {"genetics"}),
            (self._observation("82667-7"), {"substance-use"}),
            (self._prescription("7243"), {"substance-use"}),
        ]

    def _confidentiality(self) -> list[tuple[_Resource, set[str]]]:
        return [
            (self._observation("8867-4", CONFIDENTIALITY, "R"), {"restricted"}),
            (self._observation("8867-4", CONFIDENTIALITY, "V"), {"restricted"}),
            (self._observation("8867-4", CONFIDENTIALITY, "N"), {"general"}),
            (self._observation("8867-4", CONFIDENTIALITY, "L"), {"general"}),
        ]

    def _linked(self) -> list[tuple[_Resource, set[str]]]:
        """Return an encounter for depression and its note, plus a pulse and its report, which are not sensitive."""
        visit = self._new("Encounter") | {
            "status": "finished",
            "class": {"system": SENSITIVITY, "code": "AMB"},
            "reasonCode": [coded(SNOMED, "35489007")],
            "subject": self._subject(),
            "period": {"start": self._time(), "end": self._time(45)},
        }
        pulse = self._observation("8867-4") | {"encounter": {"reference": f"urn:uuid:{visit['id']}"}}
        report = self._new("DiagnosticReport") | {
            "status": "final",
            "code": coded(LOINC, "51990-0"),
            "subject": self._subject(),
            "effectiveDateTime": self._time(50),
            "result": [{"reference": f"urn:uuid:{pulse['id']}"}],
        }
        note = self._note() | {"context": {"encounter": [{"reference": f"urn:uuid:{visit['id']}"}]}}
        return [(visit, {"psychiatry"}), (pulse, {"general"}), (report, {"general"}), (note, {"psychiatry"})]

    def _texts(self) -> list[tuple[_Resource, set[str]]]:
        letter = self._note() | {"type": coded(LOINC, "11502-2")}
        uncoded_condition = self._condition(SNOMED, "0") | {"code": {"text": "see the letter"}}
        return [
            (self._note(), {"restricted"}),
            (self._note(CONFIDENTIALITY, "N"), {"general"}),
            (letter, {"general"}),
            (uncoded_condition, {"restricted"}),
        ]

    def _harmless(self) -> list[tuple[_Resource, set[str]]]:
        return [
            (self._observation("8867-4"), {"general"}),
            (self._condition(SNOMED, "38341003"), {"general"}),
            (self._condition(ICD10CM, "F17.210"), {"general"}),
            (self._prescription("197361"), {"general"}),
        ]

    # --- the resources ---

    def _new(self, resource_type: str, security_label: Sequence[str] = ()) -> _Resource:
        resource: _Resource = {"resourceType": resource_type, "id": self._rng.uuid()}
        if security_label:
            resource["meta"] = {"security": [{"system": security_label[0], "code": security_label[1]}]}
        return resource

    def _subject(self) -> _Resource:
        return {"reference": f"urn:uuid:{self._patient_id}"}

    def _time(self, minutes: int = 0) -> str:
        self._current_time += timedelta(minutes=1)
        return (self._current_time + timedelta(minutes=minutes)).isoformat()

    def _person(self) -> _Resource:
        rng = self._rng
        name = {"family": rng.one_of(FAMILY_NAMES), "given": [rng.one_of(GIVEN_NAMES)]}
        return {
            "resourceType": "Patient",
            "id": self._patient_id,
            "identifier": [
                {
                    "system": "https://hospital.example/medical-record-number",
                    "value": f"{rng.below(10**9):09}",
                }
            ],
            "name": [name],
            "birthDate": MINOR_BORN if self._minor else ADULT_BORN,
        }

    def _observation(self, code: str, *label: str) -> _Resource:
        return self._new("Observation", label) | {
            "status": "final",
            "code": coded(LOINC, code),
            "subject": self._subject(),
            "effectiveDateTime": self._time(),
            "valueInteger": 50 + self._rng.below(50),
        }

    def _condition(self, system: str, code: str) -> _Resource:
        return self._new("Condition") | {
            "clinicalStatus": coded(f"{TERMINOLOGY}/condition-clinical", "active"),
            "code": coded(system, code),
            "subject": self._subject(),
            "onsetDateTime": self._time(),
        }

    def _prescription(self, code: str) -> _Resource:
        return self._new("MedicationRequest") | {
            "status": "active",
            "intent": "order",
            "medicationCodeableConcept": coded(RXNORM, code),
            "subject": self._subject(),
            "authoredOn": self._time(),
        }

    def _note(self, *label: str) -> _Resource:
        title, _ = self._rng.one_of(DOCUMENTS)
        return self._new("DocumentReference", label) | {
            "status": "current",
            "type": coded(LOINC, "34108-1"),
            "subject": self._subject(),
            "date": self._time(),
            "content": [{"attachment": {"contentType": "text/plain", "data": "4oCm", "title": title}}],
        }
