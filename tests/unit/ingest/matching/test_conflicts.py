"""Only a correction removes or replaces clinical content."""

from __future__ import annotations

import itertools

import pytest

from tests.support.tables import for_each
from tests.unit.ingest.correction_cases import (
    PENICILLIN,
    RIGHT_FACTS,
    MemoryChart,
    adt,
    iam,
    misleading_sequence,
    note,
    potassium,
)
from tests.unit.ingest.readers.cda.documents import document, result, section
from tests.unit.ingest.sources import hl7

ALLERGY, OBSERVATION, DOCUMENT = "AllergyIntolerance", "Observation", "DocumentReference"
LATEX, PEANUT = "99999^Latex^L", "99999^Peanut^L"
DEATH = adt(1, death="20260309|Y")
CASES = {
    "an omitted allergy": (
        [adt(1, PENICILLIN), adt(2, f"AL1|1||{LATEX}")],
        ["Latex", "Penicillin G"],
        [ALLERGY],
    ),
    "unknown allergies": ([adt(1, PENICILLIN), adt(2, "AL1|1||^Not asked")], ["Penicillin G"], [ALLERGY]),
    "an unknown allergen": ([adt(1, "AL1|1|DA|^Unknown||Hives")], ["Unknown"], []),
    "an empty list": ([adt(1, PENICILLIN), adt(2, "AL1|1")], ["Penicillin G"], []),
    "a deleted list": ([adt(1, PENICILLIN), adt(2, 'AL1|1||""')], [], []),
    "a first allergy": ([adt(1, "AL1|1||^NKDA"), adt(2, PENICILLIN)], ["Penicillin G"], []),
    "a reordered list": (
        [adt(1, f"AL1|1||{LATEX}", f"AL1|2||{PEANUT}"), adt(2, f"AL1|1||{PEANUT}", f"AL1|2||{LATEX}")],
        ["Latex", "Peanut"],
        [],
    ),
    "a deletion under a shared code": (
        [iam(1, "Latex"), iam(2, "Egg"), iam(3, "Egg", "D")],
        ["Latex"],
        [ALLERGY],
    ),
    "a deletion of another allergen": ([iam(1, "Latex"), iam(2, "Egg", "D")], ["Latex"], [ALLERGY]),
    "an addition under one number": (
        [iam(1, "Latex", "A", "7"), iam(2, "Egg", "A", "7")],
        ["Egg", "Latex"],
        [ALLERGY],
    ),
    "an update under one number": ([iam(1, "Latex", "A", "7"), iam(2, "Egg", "U", "7")], ["Egg"], []),
    "a repeated result": ([potassium(1, 6.9), potassium(2, "6.90")], [6.9], []),
    "a final result": ([potassium(1, 6.9, "P"), potassium(2, 4.1)], [4.1], []),
    "a corrected result": ([potassium(1, 6.9), potassium(2, 4.1, "C")], [4.1], []),
    "an uncertain correction": (
        [potassium(1, 6.9), potassium(2, 4.1), potassium(3, 5.5, "C")],
        [4.1, 5.5, 6.9],
        [OBSERVATION] * 2,
    ),
    "a correction of one order": (
        [potassium(1, 6.9, "F", "|F1"), potassium(2, 4.1, "F", "|F1"), potassium(3, 5.5, "C", "|F1")],
        [5.5],
        [OBSERVATION],
    ),
    "another order number": (
        [potassium(1, 6.9, "F", "P1|"), potassium(2, 4.1, "F", "P1|F1")],
        [4.1, 6.9],
        [OBSERVATION],
    ),
    "a retraction of one value": (
        [potassium(1, 6.9), potassium(2, 4.1), potassium(3, 4.1, "W")],
        [6.9],
        [OBSERVATION],
    ),
    "a reused document number": ([note(1, "First"), note(2, "Second")], ["First", "Second"], [DOCUMENT]),
    "an edited document": ([note(1, "First"), note(2, "Second", "T08")], ["Second"], []),
    "an unknown parent": (
        [note(1, "First"), note(2, "Second", "T10", "8", "7")],
        ["First", "Second"],
        [DOCUMENT],
    ),
}


@for_each("name", list(CASES))
def test_a_later_message_changes_only_what_it_identifies(name):
    messages, expected, notices = CASES[name]
    chart = MemoryChart(*messages)
    facts = chart.facts()
    assert ([*facts["allergies"], *facts["results"], *facts["notes"]], chart.notices) == (expected, notices)
    assert MemoryChart("".join(messages)).facts() == facts


def test_the_misleading_messages_give_the_same_chart_in_one_file_and_in_reverse():
    messages = misleading_sequence()
    for files in (messages, ["".join(messages)], messages[::-1]):
        assert MemoryChart(*files).facts() == RIGHT_FACTS


@pytest.mark.parametrize(
    ("fields", "expected"),
    [("", "2026-03-09"), ("|Y", "2026-03-09"), ("|N", False), ('""', None), ('|""', None)],
)
def test_only_an_explicit_statement_undoes_a_death(fields, expected):
    messages = DEATH, adt(2, death=fields), adt(3)
    assert (
        MemoryChart(*messages).facts()["death"] == MemoryChart("".join(messages)).facts()["death"] == expected
    )


def test_an_empty_field_keeps_its_value_and_a_null_deletes_it():
    visit = f"PV1|1|I|WARD3{'|' * 16}V1"
    chart = MemoryChart(adt(1, f"{visit}{'|' * 25}20260301|20260305", PENICILLIN, event="A03"))
    chart.add(adt(2, visit.replace("WARD3", ""), "AL1|1||7980^Penicillin G^RXNORM").replace("19810412", ""))
    (allergy,), (encounter,), (patient,) = map(chart.resources, (ALLERGY, "Encounter", "Patient"))
    assert (allergy["criticality"], allergy["reaction"][0]["manifestation"]) == (
        "high",
        [{"text": "Anaphylaxis"}],
    )
    assert (encounter["status"], encounter["period"]["end"], len(encounter["location"])) == (
        "finished",
        "2026-03-05",
        1,
    )
    assert patient["birthDate"] == "1981-04-12"
    chart.add(adt(3, visit, 'AL1|1||7980^Penicillin G^RXNORM||""', event="A13"))
    (allergy,), (encounter,) = map(chart.resources, (ALLERGY, "Encounter"))
    assert (allergy["criticality"], "reaction" in allergy) == ("high", False)
    assert (encounter["status"], encounter["period"]) == ("in-progress", {"start": "2026-03-01"})


def test_a_new_vaccination_under_a_reused_order_number_does_not_replace_another_vaccine():
    doses = [
        hl7("VXU^V04", hour, "ORC|RE||7", f"RXA|0|1|20260301||{vaccine}^CVX|0.5")
        for hour, vaccine in enumerate(("140^Influenza", "08^Hepatitis B"))
    ]
    assert len(MemoryChart(*doses).resources("Immunization")) == 2


@pytest.mark.parametrize(("header", "expected"), [("", [9.1, 13.2]), ('<versionNumber value="2"/>', [9.1])])
def test_a_later_document_replaces_a_final_value_only_if_it_is_a_new_version(header, expected):
    first = document([section("2.3.1", "30954-2", "Results", result(5))])
    second = first.replace("13.20", "9.10").replace("<recordTarget", f"{header}<recordTarget", 1)
    assert MemoryChart(first, second).facts()["results"] == expected


def test_results_with_one_key_stay_in_any_order_and_with_repeats():
    for messages in itertools.permutations([potassium(1, 6.9), potassium(2, 4.1), potassium(3, 5.5)]):
        assert MemoryChart(*messages, messages[1]).facts()["results"] == [4.1, 5.5, 6.9]
