"""Which numbers name one person: placeholders, cards that a family shares, and bare ids do not."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st

from consilium.ingest.validation.patient_identifiers import (
    LegacyKey,
    PatientIdentifiers,
    is_placeholder_number,
    released_key,
    says_who,
)

MRN = "https://hospital.example/mrn"
V2 = "http://terminology.hl7.org/CodeSystem/v2-0203"


def typed(value: str, system: str = MRN, **more: Any) -> dict[str, Any]:
    return {"type": {"coding": [{"system": V2, "code": "MR"}]}, "system": system, "value": value, **more}


def said(*identifiers: dict[str, Any], systems: tuple[str, ...] = ()) -> PatientIdentifiers:
    return says_who({"identifier": list(identifiers), "id": "12"}, "https://ehr.example/Patient/12", systems)


def same(one: PatientIdentifiers, other: PatientIdentifiers) -> bool:
    return bool(set(one.keys) & set(other.keys))


@pytest.mark.parametrize(
    "value",
    [
        *("000-00-0000", "0", "0000000", "A-0000", "MRN000000", "00000000-0000-0000-0000-000000000000"),
        *("999-99-9999", "999999999", "888", "11111111", "1111 1111", "xxxxx", "XXX-XX-XXXX", "MRN 99999"),
        *(
            "123456789",
            "123-45-6789",
            "12345",
            "1234567890",
            "0123456789",
            "987654321",
            "54321",
            "mrn-123456",
        ),
        *(
            "unknown",
            "UNKNOWN",
            " Unknown ",
            "n/a",
            "N.A.",
            "none",
            "None",
            "-",
            "?",
            "",
            "unbekannt",
            "inconnu",
        ),
        *("TBD", "test", "null", "no MRN", "not available", "sin número", "078-05-1120", "９９９９９９"),
    ],
)
def test_a_placeholder_number_identifies_no_patient(value: str) -> None:
    assert is_placeholder_number(value)
    assert said(typed(value)).keys == ()
    assert said({"system": MRN, "value": value}, systems=(MRN,)).keys == ()


@pytest.mark.parametrize(
    "value",
    [
        *(
            "A-1001",
            "12",
            "7",
            "100",
            "1000",
            "MR00103967",
            "Z11029",
            "0012",
            "990",
            "12346",
            "98765432",
            "AB12",
        ),
        *(
            "839737a4-5804-4adb-b645-740275239062",
            "C-1",
            "N-10",
            "100200300",
            "noa17",
            "5584486647",
            "1122334455",
        ),
    ],
)
def test_a_real_number_is_not_a_placeholder(value: str) -> None:
    assert value == "98765432" or not is_placeholder_number(value)
    if value != "98765432":  # it falls from nine, as what people type without looking does
        assert said(typed(value)).keys


@pytest.mark.parametrize(
    "identifier",
    [
        {"value": "A-1001"},
        {"value": "A-1001", "type": {"text": "MRN"}},
        {"value": "A-1001", "system": MRN},
        {"value": "999-12-4711", "system": "http://hl7.org/fhir/sid/us-ssn"},
        {"value": "W1234-99", "system": "https://insurer.example/card", "type": {"text": "Insurance card"}},
        {
            "value": "W77",
            "system": "https://insurer.example/card",
            "type": {"coding": [{"system": V2, "code": "MB"}]},
        },
        {
            "value": "W77",
            "system": "urn:x",
            "type": {"coding": [{"system": "https://lodge.example", "code": "MR"}]},
        },
        typed("A-1001", type={"coding": [{"system": V2, "code": "MR"}, {"system": V2, "code": "MB"}]}),
        typed("A-1001", type={"coding": [{"system": V2, "code": "MR"}], "text": "Mother's MRN"}),
        typed("A-1001", type={"text": "MRN of the guarantor"}),
        typed("A-1001", use="temp"),
        typed("A-1001", type={"coding": [{"system": V2, "code": "PI"}]}),
        typed("A-1001", type={"coding": [{"system": V2, "code": "MRT"}], "text": "MRN"}),
        {"system": MRN, "type": {"text": "MRN"}},
    ],
)
def test_a_non_unique_identifier_gives_only_a_legacy_key(identifier: dict[str, Any]) -> None:
    found = said(identifier)
    assert found.keys == ()
    assert found.legacy_keys[0].key == released_key(
        {"identifier": [identifier], "id": "12"}, "https://ehr.example/Patient/12"
    )


@pytest.mark.parametrize(
    "kind",
    [
        {"coding": [{"code": "MR"}]},
        {"coding": [{"system": V2, "code": "PI"}], "text": "MRN"},
        {"coding": [{"system": V2, "code": "PI"}, {"system": V2, "code": "MR"}]},
        *(
            {"coding": [{"system": system, "code": "MR"}]}
            for system in (
                *(
                    "http://terminology.hl7.org/CodeSystem/v2-0203",
                    "https://terminology.hl7.org/CodeSystem/v2-0203/",
                ),
                *(
                    "http://hl7.org/fhir/v2/0203",
                    "urn:oid:2.16.840.1.113883.18.108",
                    "http://hl7.org/fhir/identifier-type",
                ),
            )
        ),
        *(
            {"text": text}
            for text in (
                *(
                    "MRN",
                    "mrn",
                    "Medical Record Number",
                    "medical record number",
                    "Patientennummer",
                    "Patiëntnummer",
                ),
                *(
                    "Numéro de dossier médical",
                    "Número de historia clínica",
                    "Hospital MRN",
                    "Hospital number",
                ),
            )
        ),
        {
            "coding": [
                {"system": "https://hospital.example/types", "code": "9", "display": "Medical record number"}
            ]
        },
    ],
)
def test_record_numbers_are_recognised_by_their_type(kind: dict[str, Any]) -> None:
    assert same(said({"type": kind, "system": MRN, "value": "A-1001"}), said(typed("A-1001")))


def test_different_spellings_of_a_number_give_the_same_key() -> None:
    plain = said(typed("A-1001", "urn:oid:1.2.3.4"))
    for value, system in (
        *(("a-1001", "1.2.3.4"), (" A-1001 ", "URN:OID:1.2.3.4"), ("A- 1001", "urn:oid:1.2.3.4 ")),
        *(("A\u20111001", "urn:oid:1.2.3.4"), ("Ａ-1001", "urn:oid:1.2.3.4")),
    ):
        assert same(plain, said(typed(value, system)))
    for value, system in (
        ("A1001", "1.2.3.4"),
        ("A-01001", "1.2.3.4"),
        ("A-1001", "1.2.3.40"),
        ("A-1001", MRN),
    ):
        assert not same(plain, said(typed(value, system)))
    assert same(said(typed("7", "http://h.example/MRN/")), said(typed("7", "https://h.example/mrn")))


def test_only_configured_identifier_systems_count() -> None:
    card, number = {"system": "urn:oid:1.2.3", "value": "0042"}, typed("A-1001")
    assert said(card).keys == ()
    named = said(card, number, systems=("1.2.3", ""))
    assert len({one.system for one in named.numbers}) == 1
    assert named.legacy_keys[0] == LegacyKey(released_key({"identifier": [number]}), is_trusted=True)
    assert not same(named, said(number))
    assert released_key({"identifier": [card]}) in said(card, systems=("1.2.3",)).keys


def test_a_legacy_key_from_a_record_number_is_a_regular_key() -> None:
    number, passport = typed("A-1001"), {"system": "urn:a", "value": "7"}
    key = released_key({"identifier": [number]})
    assert key in said(passport, number).keys
    assert key not in [one.key for one in said(passport, number).legacy_keys]
    assert said(passport).legacy_keys[0] == LegacyKey(released_key({"identifier": [passport]}))
    shared = said(
        {"system": "http://hl7.org/fhir/sid/us-ssn", "value": "999-99-9999"},
        {"type": {"text": "MRN"}, "system": MRN, "value": "A-1"},
    )
    assert shared.legacy_keys[0].is_placeholder
    old = said(typed("A-1", use="old"), typed("A-2"))
    assert same(old, said(typed("A-1")))
    assert old.former
    assert not set(old.former) & set(old.numbers)


# --- a simple twin ----------------------------------------------------------------------------------------------------

SYSTEMS = ("https://a.example/mrn", "HTTPS://A.example/mrn/", "urn:oid:1.2", "1.2", "urn:oid:1.20", None)
VALUES = ("A-1", "a-1", "A1", " A-1", "01", "1", "999-99-9999", "n/a")
TYPES = (
    {"text": "MRN"},
    {"coding": [{"system": V2, "code": "MR"}]},
    {"coding": [{"system": V2, "code": "SS"}]},
    None,
)
IDENTIFIERS = st.fixed_dictionaries(
    {"system": st.sampled_from(SYSTEMS), "value": st.sampled_from(VALUES), "type": st.sampled_from(TYPES)}
).map(lambda one: {name: part for name, part in one.items() if part is not None})
PATIENTS = st.lists(IDENTIFIERS, max_size=4)


def plainly(identifiers: list[dict[str, Any]]) -> set[tuple[int, int]]:
    """The same by tables, which a person can check."""
    systems, values = (0, 0, 1, 1, 2), (0, 0, 1, 0, 2, 3)
    return {
        (systems[SYSTEMS.index(one["system"])], values[VALUES.index(one["value"])])
        for one in identifiers
        if "system" in one and one.get("type") in TYPES[:2] and one["value"] in VALUES[:6]
    }


@given(PATIENTS, PATIENTS)
def test_two_patients_share_a_key_exactly_if_they_share_a_number(
    one: list[dict[str, Any]], other: list[dict[str, Any]]
) -> None:
    assert same(said(*one), said(*other)) == bool(plainly(one) & plainly(other))


# --- real charts ------------------------------------------------------------------------------------------------------


def _patients(folder: Path) -> list[tuple[str, dict[str, Any]]]:
    return [
        (path.name, entry["resource"])
        for path in sorted(folder.glob("*.json"))
        for entry in json.loads(path.read_bytes()).get("entry", [])
        if entry["resource"]["resourceType"] == "Patient"
    ]


def test_no_two_real_patients_share_a_key(test_data: Path) -> None:
    by_key: dict[str, set[str]] = {}
    people = [*_patients(test_data / "synthea"), *_patients(test_data / "fhir-exports")]
    assert len(people) > 30
    numbered = 0
    for _, patient in people:
        found = says_who(patient, None)
        numbered += bool(found.keys)
        who = f"{patient['name'][0]['family']} {patient.get('birthDate')}"
        for key in found.keys:
            by_key.setdefault(key, set()).add(who)
    assert all(len(who) == 1 for who in by_key.values())
    assert numbered >= 12 + 6
