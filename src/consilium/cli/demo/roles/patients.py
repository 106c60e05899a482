"""The fictional patients of the demo's roles, and their charts."""

from __future__ import annotations

import json
from datetime import date, timedelta
from typing import Any, Final, NamedTuple

from consilium.testkit.synthetic.patients import generate_bundle

RESOURCES: Final = 16
FIRST_SEED: Final = 100


class Person(NamedTuple):
    """A patient's demographics."""

    given: str
    family: str
    born: date
    gender: str


PEOPLE: Final = (
    Person("Maria", "Alvarez", date(1968, 4, 12), "female"),
    Person("James", "Whitfield", date(1951, 11, 3), "male"),
    Person("Priya", "Raman", date(1987, 7, 21), "female"),
    Person("Tomasz", "Kowalski", date(1974, 1, 30), "male"),
    Person("Grace", "O'Connor", date(1943, 9, 8), "female"),
    Person("Samuel", "Adeyemi", date(1992, 5, 17), "male"),
    Person("Hannah", "Müller", date(1979, 12, 2), "female"),
    Person("Daniel", "Chen", date(1960, 2, 25), "male"),
)


def person_of(number: int) -> Person:
    """Return the demo's nth patient.

    Patients after the first eight reuse the same given and family names in new combinations.
    """
    cycle, index = divmod(number, len(PEOPLE))
    base_person = PEOPLE[index]
    family = PEOPLE[(index + cycle) % len(PEOPLE)].family
    return base_person._replace(family=family, born=base_person.born + timedelta(days=cycle * 401 % 3650))


def chart_of(
    patient_number: int, institution_name: str, size: int = RESOURCES
) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the nth patient's chart as a transaction bundle, and the patient's medical record number."""
    person, bundle = (
        person_of(patient_number),
        json.loads(generate_bundle(FIRST_SEED + patient_number, size)),
    )
    patient, organization = (entry["resource"] for entry in bundle["entry"][:2])
    del patient["text"], patient["_birthDate"]
    patient["name"] = [{"use": "official", "family": person.family, "given": [person.given]}]
    patient["birthDate"], patient["gender"] = person.born.isoformat(), person.gender
    patient["telecom"] = [
        {"system": "phone", "value": f"+1 217 555 01{patient_number % 100:02}", "use": "home"}
    ]
    patient["address"] = [
        {
            "line": [f"{12 + 7 * patient_number} Maple Street"],
            "city": "Springfield",
            "state": "IL",
            "postalCode": "62704",
            "country": "US",
        }
    ]
    identifier = patient["identifier"][0]
    identifier["value"] = str(4_100_201 + patient_number)
    organization["name"] = institution_name
    return bundle, {"system": identifier["system"], "value": identifier["value"]}
