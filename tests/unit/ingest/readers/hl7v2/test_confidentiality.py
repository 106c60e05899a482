"""Each confidentiality field restricts what it covers, and nothing else."""

from __future__ import annotations

import json

import pytest

from consilium.contracts.kernel.classes import NAMES
from consilium.ingest.payloads import prepare
from consilium.ingest.readers.input_files import read_chart
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.readers.hl7v2.messages import PERSON, segment


def text(changes: dict[str, dict[int, str]], kind: str = "ORU^R01") -> str:
    """Return a message with two orders. `changes` sets fields of the first segment of each name."""
    layout = [
        (
            "MSH",
            {2: "^~\\&", 3: "LAB", 4: "KH", 7: "202603100800+0100", 9: kind, 10: "1", 11: "P", 12: "2.9"},
        ),
        *([("ARV", {1: "1"})] if "ARV" in changes else []),
        ("PID", PERSON),
        ("PD1", {1: ""}),
        ("PV1", {2: "I", 19: "V1"}),
        ("PV2", {1: ""}),
        ("DG1", {3: "E11.9^Type 2 diabetes^I10"}),
    ]
    for number, codes in enumerate((("2823-3^Potassium", "2951-2^Sodium"), ("718-7^Hemoglobin",))):
        layout += [("ORC", {1: "RE"}), ("OBR", {3: f"F{number}", 4: f"{number}^Panel {number}"})]
        layout += [("OBX", {2: "NM", 3: f"{one}^LN", 5: "4", 11: "F"}) for one in codes]
    changes = dict(changes)
    lines = [segment(name, fields | changes.pop(name, {})) for name, fields in layout]
    return "".join(f"{one}\r" for one in lines).replace("MSH||", "MSH|")


def categories(message: str) -> dict[str, str]:
    """Return the category of each record that is not general, other than the original."""
    found = {}
    for payload in prepare(read_chart(message.encode())).payloads:
        value = json.loads(payload.raw)
        if value["resourceType"] != "DocumentReference" and payload.classes != (0,):
            name = value.get("code", {}).get("text", value["resourceType"])
            found[name] = " ".join(NAMES[one] for one in payload.classes)
    return found


EVERYTHING = ("Type 2 diabetes", "Potassium", "Sodium", "Panel 0", "Hemoglobin", "Panel 1")
FIRST_ORDER = ("Potassium", "Sodium", "Panel 0")


@pytest.mark.parametrize(
    ("changes", "covered", "category"),
    [
        ({}, (), ""),
        ({"MSH": {8: "R"}}, EVERYTHING, "restricted"),
        ({"MSH": {8: "user17"}}, (), ""),
        ({"MSH": {26: "V^Very restricted^HL70952"}}, EVERYTHING, "restricted"),
        ({"MSH": {26: "N"}}, (), ""),
        ({"MSH": {27: "NORDSCLCD"}}, EVERYTHING, "restricted"),
        ({"MSH": {28: "Do not tell the family"}}, EVERYTHING, "restricted"),
        ({"PD1": {12: "Y"}}, EVERYTHING, "restricted"),
        ({"PD1": {12: "N"}}, (), ""),
        ({"PV1": {16: "VIP"}}, EVERYTHING, "restricted"),
        ({"PV2": {22: "y"}}, EVERYTHING, "restricted"),
        ({"DG1": {18: "Y"}}, EVERYTHING, "restricted"),
        ({"ARV": {2: "A", 3: "PSY"}}, EVERYTHING, "psychiatry"),
        ({"ARV": {2: "A", 3: "ALL"}}, ("Patient", *EVERYTHING), "restricted"),
        ({"ARV": {2: "D", 3: "ALL"}}, (), ""),
        ({"ORC": {28: "V^Very restricted^HL70177"}}, FIRST_ORDER, "restricted"),
        ({"ORC": {28: "AID"}}, FIRST_ORDER, "hiv"),
        ({"ORC": {28: "LOCAL7"}}, FIRST_ORDER, "restricted"),
        ({"ORC": {28: "U"}}, (), ""),
        ({"OBX": {26: "SWTH"}}, ("Potassium", "Panel 0"), "restricted"),
        ({"OBX": {26: "SIMM"}}, (), ""),
        ({"OBX": {13: "R"}}, ("Potassium", "Panel 0"), "restricted"),
    ],
)
def test_a_confidentiality_field_restricts_the_resources_that_it_covers(changes, covered, category):
    assert categories(text(changes)) == dict.fromkeys(covered, category)


def test_protected_and_unlisted_visits_are_restricted():
    assert {"Encounter", "Type 2 diabetes"} <= categories(text({"PV2": {22: "Y"}}, "ADT^A01")).keys()
    assert categories(text({"PV2": {21: "N"}}, "ADT^A01")) == {"Encounter": "restricted"}


def test_a_batch_header_covers_each_of_its_messages():
    batch = f"BHS|^~\\&||||||R\r{text({})}{text({}).replace('|F0|', '|F7|')}BTS|2\r"
    found = Converted(batch + text({}).replace("|F0|", "|F8|"))
    sodium = [one for one in found.all("Observation") if one["code"]["text"] == "Sodium"]
    assert ["meta" in one for one in sodium] == [True, True, False]


def test_a_restriction_covers_only_its_own_patient():
    _, *other = text({}).replace("4711", "4712").split("\r")
    found = Converted(text({"PD1": {12: "Y"}}) + "\r".join(other))
    assert ["meta" in one for one in found.all("Condition")] == [True, False]
