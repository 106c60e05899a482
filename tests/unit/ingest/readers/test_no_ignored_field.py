"""Changing or adding a dose, timing, negation or status field of a source changes its record, or adds a warning to it.

A warning is part of the record, so both outcomes show as a difference between the two conversions. Each seed selects
the places to change, and the values to put there.
"""

from __future__ import annotations

import copy
import json
import random
from contextlib import closing
from xml.etree import ElementTree

import pytest

from consilium.formats.fhir.partly_converted import unconverted_text
from consilium.ingest.readers.cda.reader import ClinicalDocuments
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.hl7v2.reader import Hl7v2
from consilium.ingest.readers.reader import Resource
from tests.unit.ingest.readers import regimen_samples as samples
from tests.unit.ingest.readers.cda.documents import allergy, medicine, problem, result, vaccine
from tests.unit.ingest.readers.hl7v2.messages import message

SEED = 183
ORIGINAL_TYPES = ("x-application/hl7-v2+er7", "application/cda+xml")
DOSES = ("37", "0.37", "1,370", "thirty")
TIMINGS = (
    "^Q7H",
    "^BID QJ3",
    "37^BID",
    "^^D37",
    "^^^20370101",
    "^^^^20370101",
    "^^^^^PRN",
    "^^^^^^^^^^^37",
    "^^^^^^^^^^M37",
)
HL7_VALUES = {
    "RXO": {2: DOSES, 3: DOSES, 17: ("H7",), 21: DOSES, 23: ("37^mg",)},
    "RXE": {1: TIMINGS, 3: DOSES, 4: DOSES, 19: ("37^mg",), 22: ("H7",), 23: DOSES, 60: ("37",)},
    "RXA": {6: DOSES, 18: ("37^Refused",), 20: ("PA", "ZZ"), 21: ("D", "Z")},
    "RXD": {4: DOSES, 12: ("37^mg",)},
    "RXC": {3: DOSES},
    "AL1": {4: ("ZZ",)},
    "IAM": {6: ("D", "Z"), 17: ("E", "Z")},
    "DG1": {6: ("RO",), 21: ("D",)},
    "PRB": {1: ("DE",), 13: ("refuted", "doubted"), 14: ("remission", "dormant"), 19: ("unlikely",)},
    "OBX": {11: ("W", "Z"), 22: ("GOL",)},
    "SPM": {11: ("Q",), 21: ("QS^Too little",), 24: ("CLOT^Clotted",)},
}
HL7_ORDER_VALUES = {
    "ORC": {1: ("UA",), 5: ("ZZ",), 7: TIMINGS, 15: ("20990101",), 25: ("SUSP^Suspended",)},
    "TQ1": {
        2: ("37", "37^mg", "37^TAB"),
        3: ("Q7H", "BID~QJ3", "BID~Q7D", "QD^^^^37^d"),
        4: ("0737", "dawn"),
        5: ("37^h",),
        6: ("37^d", "37^cycles"),
        7: ("20370101",),
        8: ("20370101", "later"),
        9: ("PRN", "P"),
        10: ("if dizzy",),
        12: ("C",),
        13: ("37^min",),
        14: ("37",),
    },
}
"""Beside a result or an administration, these fields only say what had been requested."""
ORDER_TYPES = ("RDE", "OMP", "ORM", "OML")
HL7_STRUCTURES = {
    "RDE^O11": ["ORC|NW|P1", f"RXE||{samples.WARFARIN}|5||mg", "TQ1|1||QD", "RXC|B|^Saline|9|mL"],
    "OMP^O09": ["ORC|NW|P1", "TQ1|1||BID", f"RXO|{samples.WARFARIN}|5||mg"],
    "ORM^O01": ["ORC|NW|P1|||||^BID", "TQ1|1", f"RXE|^BID|{samples.WARFARIN}|5||mg"],
    "OML^O21": ["ORC|NW|P1", "TQ1|1||QD", "OBR|1|||2823-3^Potassium^LN"],
    "RDS^O13": ["ORC|RE|P1", f"RXE||{samples.WARFARIN}|5||mg", f"RXD|1|{samples.WARFARIN}|20240501|30|TAB"],
    "RAS^O17": ["ORC|RE|P1", f"RXA|0|1|20240501||{samples.WARFARIN}|5|mg"],
    "VXU^V04": ["ORC|RE|P1", "RXA|0|1|20240501||03^MMR^CVX|1|mL"],
    "ADT^A08": ["AL1|1||^Latex", "IAM|1||^Peanut", "DG1|1||^Asthma", "PRB|AD||^Gout"],
    "ORU^R01": ["OBR|1||F1|^Panel", "OBX|1|NM|2823-3^Potassium^LN||4.1|mmol/L|||||F", "SPM|1|||^Serum"],
}

V3 = "{urn:hl7-org:v3}"
NAMESPACES = 'xmlns="urn:hl7-org:v3" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"'
EVERY = '<effectiveTime xsi:type="PIVL_TS" operator="{}">{}<period value="{}" unit="d"/></effectiveTime>'
CDA_ADDITIONS = (
    EVERY.format("A", "", 37),
    EVERY.format("A", '<phase><low value="20370107"/></phase>', 7),
    EVERY.format("E", '<phase><low value="20370107"/></phase>', 7),
    '<effectiveTime operator="E"><low value="20370101"/><high value="20370107"/></effectiveTime>',
    '<effectiveTime xsi:type="EIVL_TS"><event code="PCV"/><offset value="37" unit="min"/></effectiveTime>',
    '<doseQuantity value="37" unit="mg"/>',
    '<rateQuantity value="37" unit="mL/h"/>',
    '<repeatNumber value="37"/>',
    '<maxDoseQuantity><numerator value="37" unit="mg"/></maxDoseQuantity>',
    '<precondition><criterion><value xsi:type="CD" code="37" displayName="Dizzy"/></criterion></precondition>',
    samples.step(2, "37", '<effectiveTime><low value="20370101"/></effectiveTime>'),
    samples.step(2, "37", ""),
)
QUALIFIER = '<qualifier><name code="408729009"/><value code="{}"/></qualifier>'
CDA_TEMPLATES = {f"2.16.840.1.113883.10.20.22.4.{number}" for number in (2, 4, 7, 16, 52)}
"""Results, problems, allergies, medications and vaccinations."""


def records(reader, source: bytes) -> list[dict]:
    """Return a source's clinical records, without the names that depend on its bytes."""
    with closing(in_memory(source)) as content:
        (document,) = reader.read(content)
        resources = [json.loads(item.raw) for item in document.items if isinstance(item, Resource)]
    return [
        without_names(resource)
        for resource in resources
        if resource["resourceType"] not in ("Patient", "Composition")
        and resource.get("content", [{}])[0].get("attachment", {}).get("contentType") not in ORIGINAL_TYPES
    ]


def without_names(value):
    if isinstance(value, dict):
        return {
            name: without_names(member) for name, member in value.items() if name not in ("id", "reference")
        }
    return [without_names(member) for member in value] if isinstance(value, list) else value


def hl7_changes(lines: list[str]):
    """Yield each change as a line's position, a field's number and its new value."""
    is_order = lines[0].split("|")[8][:3] in ORDER_TYPES
    values_by_segment = HL7_VALUES | (HL7_ORDER_VALUES if is_order else {})
    for position, line in enumerate(lines):
        fields = line.split("|")
        for number, values in values_by_segment.get(fields[0], {}).items():
            yield from (
                (position, number, value) for value in values if fields[number : number + 1] != [value]
            )


def ignored_hl7_changes(source: bytes, chance: random.Random, count: int) -> tuple[int, list[str]]:
    """Return the number of changes that were tried, and those that left the records as they were."""
    lines = [line for line in source.decode("utf-8-sig", "replace").splitlines() if line.strip()]

    def convert(changed_lines):
        return records(Hl7v2(), "".join(f"{line}\r" for line in changed_lines).encode())

    changes, ignored = list(hl7_changes(lines)), []
    before, selected_changes = convert(lines), chance.sample(changes, min(count, len(changes)))
    for position, number, value in selected_changes:
        fields = (lines[position] + "|" * number).split("|")
        fields[number] = value
        if convert([*lines[:position], "|".join(fields), *lines[position + 1 :]]) != before:
            continue
        # A segment that gives no record at all has none that could mislead.
        if convert([*lines[:position], *lines[position + 1 :]]) != before or fields[0] == "TQ1":
            ignored.append(f"line {position + 1}, {fields[0]}-{number} = {value}")
    return len(selected_changes), ignored if before else []


def element(text: str) -> ElementTree.Element:
    return ElementTree.fromstring(f"<root {NAMESPACES}>{text}</root>")[0]


def cda_changes(statement):
    """Yield each change of a statement as its description and a function that applies it to a copy."""

    def setting(path, name, value):
        return f"{path}/@{name} = {value}", lambda target: target.find(path).set(name, value)

    def adding(path, text):
        return f"{path} + {text}", lambda target: target.find(path).append(element(text))

    if statement.get("negationInd") != "true":
        yield setting(".", "negationInd", "true")
    if statement.find(f"{V3}statusCode") is not None:
        yield from (setting(f"{V3}statusCode", "code", code) for code in ("nullified", "obsolete"))
    if statement.find(f"{V3}value[@code]") is not None:
        yield from (adding(f"{V3}value", QUALIFIER.format(code)) for code in ("410516002", "37"))
    if statement.tag == f"{V3}substanceAdministration":
        yield from (adding(".", text) for text in CDA_ADDITIONS)
        for path in ("doseQuantity", "effectiveTime/period", "effectiveTime/low", "effectiveTime/high"):
            qualified_path = "/".join(V3 + name for name in path.split("/"))
            if statement.find(qualified_path) is not None:
                yield setting(qualified_path, "value", "20370101" if path.endswith(("low", "high")) else "37")


def ignored_cda_changes(source: bytes, chance: random.Random, count: int) -> tuple[int, list[str]]:
    """Return the number of changes that were tried, and those that left the records as they were.

    Each entry is converted in a document of its own, which keeps the test fast.
    """
    root = ElementTree.fromstring(source)
    candidates = [
        (section, entry, position, change)
        for section in root.iter(f"{V3}section")
        for entry in section.findall(f"{V3}entry")
        for position, statement in main_statements(entry)
        for change in cda_changes(statement)
    ]
    selected_changes, ignored = chance.sample(candidates, min(count, len(candidates))), []
    for section, entry, position, (description, apply) in selected_changes:
        changed_entry = copy.deepcopy(entry)
        apply(list(changed_entry.iter())[position])
        before, after = (entry_records(section, version) for version in (entry, changed_entry))
        # A warning that has reached its length limit cannot show a further change.
        if before != after or "\N{HORIZONTAL ELLIPSIS}" in "".join(map(unconverted_text, before)):
            continue
        # A statement that gives no record at all has none that could mislead.
        list(changed_entry.iter())[position].clear()
        if entry_records(section, changed_entry) != before:
            ignored.append(description)
    return len(selected_changes), ignored


def main_statements(entry):
    """Yield the position and element of each statement that is a record, and not a detail of another one."""
    details = set()
    for position, statement in enumerate(entry.iter()):
        roots = {template.get("root") for template in statement.findall(f"{V3}templateId")}
        if roots & CDA_TEMPLATES and statement not in details and not statement.get("nullFlavor"):
            details.update(statement.iter())
            yield position, statement


def entry_records(section, entry) -> list[dict]:
    code = section.find(f"{V3}code")
    text = samples.summary(
        "" if code is None else code.get("code", ""), ElementTree.tostring(entry, "unicode")
    )
    return records(ClinicalDocuments(), text.encode())


@pytest.mark.parametrize("message_type", HL7_STRUCTURES)
def test_no_field_of_a_generated_message_is_ignored(message_type):
    source = message(message_type, *HL7_STRUCTURES[message_type]).encode()
    tried_count, ignored = ignored_hl7_changes(source, random.Random(SEED), 200)
    assert (tried_count > 0, ignored) == (True, [])


def test_no_field_of_a_generated_document_is_ignored():
    order = medicine(7).replace('"EVN"', '"INT"')
    entries = (
        medicine(3),
        order,
        samples.TAPER,
        samples.WEEKLY,
        vaccine(4),
        allergy(2),
        result(5),
        problem(1, "1", "Gout"),
    )
    tried_count, ignored = ignored_cda_changes(
        samples.summary("", *entries).encode(), random.Random(SEED), 200
    )
    assert (tried_count > 50, ignored) == (True, [])


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.parametrize(
    ("pattern", "find_ignored", "count"),
    [("hl7v2/*.hl7", ignored_hl7_changes, 3), ("ccda/*.xml", ignored_cda_changes, 6)],
)
def test_no_field_of_the_public_samples_is_ignored(test_data, pattern, find_ignored, count):
    chance = random.Random(SEED)
    results = {
        path.name: find_ignored(path.read_bytes(), chance, count) for path in sorted(test_data.glob(pattern))
    }
    assert sum(tried_count for tried_count, _ in results.values()) > 100
    assert {name: ignored for name, (_, ignored) in results.items() if ignored} == {}
