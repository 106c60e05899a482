"""Every clinical value of a document is converted or reported, and no value is invented.

The expected values come from the XML directly, without the reader's code.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from contextlib import closing
from decimal import Decimal, InvalidOperation
from xml.etree import ElementTree

import pytest

from consilium.ingest.readers.cda.reader import ClinicalDocuments
from consilium.ingest.readers.content import in_memory
from tests.unit.ingest.readers.cda.documents import document

V3 = "{urn:hl7-org:v3}"
CODED = ("value", "translation", "routeCode", "targetSiteCode", "interpretationCode", "approachSiteCode")
NUMERIC = ("value", "doseQuantity", "rateQuantity", "quantity", "period", "low", "high", "numerator")
AGE = ("445518008", "397659008")
NONE_KNOWN = {"160245001", "716186003", "409137002", "429625007", "428607008"}
US_CORE_CODES = {"85354-9", "8480-6", "8462-4", "29463-7", "8302-2", "9843-4", "8310-5", "59408-5", "2708-6"}
US_CORE_CODES |= {"LP29684-5", "LP7839-6", "72166-2"}
"""The codes that US Core requires beside a source's own, for a vital sign, a smoking status or a report's category."""
CLINICAL_SYSTEMS = re.compile(r"snomed|loinc|rxnorm|icd|cvx|cpt|ndc|urn:oid|nci")
STATEMENT = re.compile(r"/(act|observation|organizer|substanceAdministration)$")
COUNTED = {
    "4.2": {"Observation"},
    "4.7": {"AllergyIntolerance"},
    "4.4": {"Condition", "Observation"},
    "4.16": {"MedicationStatement", "MedicationRequest"},
    "4.52": {"Immunization", "MedicationRequest"},
}


def as_number(text):
    try:
        return Decimal(text)
    except InvalidOperation:
        return None


def leaves(value, name=""):
    if isinstance(value, dict):
        if CLINICAL_SYSTEMS.search(value.get("system", "")) and "code" in value:
            yield "clinical code", value["code"]
        for key, one in value.items():
            yield from leaves(one, key)
    elif isinstance(value, list):
        for one in value:
            yield from leaves(one, name)
    else:
        yield name, value


def source_values(root):
    """Yield the codes, numbers, units and dates of the entries."""
    for entry in root.iter(f"{V3}entry"):
        for parent in entry.iter():
            for one in parent:
                name = one.tag.removeprefix(V3)
                is_thing = parent.tag.removeprefix(V3) in (
                    "manufacturedMaterial",
                    "playingEntity",
                    "procedure",
                )
                is_test = parent.tag == f"{V3}observation" and parent.find(f"{V3}value[@unit]") is not None
                is_frame = parent.tag == f"{V3}observationRange" or one.get("code") in AGE
                if (name in CODED or (name == "code" and (is_thing or is_test))) and not is_frame:
                    yield one.get("code", "").strip()
                if f"{V3}effectiveTime" in (one.tag, parent.tag) and name != "period":
                    yield one.get("value", "")[:8]
                elif name in NUMERIC and one.get("value"):
                    yield one.get("value").strip()
                    yield one.get("unit", "").strip().replace("1", "", one.get("unit") == "1")


def check(raw):
    """Compare a document with its conversion, and count its entries by template and by success."""
    root = ElementTree.fromstring(raw)
    with closing(in_memory(raw)) as content:
        (found,) = ClinicalDocuments().read(content)
    values = [json.loads(one.raw, parse_float=Decimal) for one in found.items]
    resources = [one for one in values if one["resourceType"] not in ("DocumentReference", "Composition")]
    output = [leaf for one in resources for leaf in leaves(one)]
    dates = {str(one)[:10].replace("-", "") for _, one in output if re.match(r"\d{4}(-|$)", str(one))}
    numbers = {
        Decimal(one) for _, one in output if isinstance(one, int | Decimal) and not isinstance(one, bool)
    }
    texts = {str(one) for _, one in output}
    prose = " ".join(
        [
            *(one.value for one in found.unconverted),
            *(one for name, one in output if name in ("text", "valueString")),
        ]
    )
    for value in filter(None, source_values(root)):
        assert (
            value in texts
            or value in dates
            or as_number(value) in numbers
            or value in prose
            or value in prose.replace("-", "")
        ), value

    attributes = [(name, value.strip()) for one in root.iter() for name, value in one.attrib.items()]
    known_codes = {" ".join(value.split()) for name, value in attributes if name == "code"} | NONE_KNOWN
    known_numbers = {as_number(value) for name, value in attributes if name == "value"}
    known_dates = {value[:length] for name, value in attributes if name == "value" for length in (4, 6, 8)}
    for name, value in output:
        if name == "clinical code":
            assert value in known_codes or value in US_CORE_CODES
        elif name in ("value", "period", "valueInteger") and not isinstance(value, str):
            assert value in known_numbers
        elif name.endswith(("DateTime", "Date", "start", "end", "On")):
            assert value == "unknown" or value[:10].replace("-", "") in known_dates
        elif name == "unit":
            assert value in raw.decode() or value == "kg/m2"  # A body mass index has no other unit.

    entries, made = Counter(), Counter(one["resourceType"] for one in resources)
    omitted = [
        part.location
        for part in found.unconverted
        if "no mapping for it" not in part.reason and (part.is_clinical or STATEMENT.search(part.location))
    ]
    for path, one in walk(root, "/ClinicalDocument"):
        roots = {template.get("root") for template in one.findall(f"{V3}templateId")}
        if one.get("nullFlavor"):
            continue  # A placeholder for "no information" is not an entry.
        for template in (end for end in COUNTED if f"2.16.840.1.113883.10.20.22.{end}" in roots):
            entries[template, not any(f"{path}/".startswith(f"{place}/") for place in omitted)] += 1
    for template, kinds in COUNTED.items():
        assert entries[template, True] <= sum(made[kind] for kind in kinds)
    if any(part.is_clinical for part in found.unconverted):
        entries["needs review"] = 1
    return entries


def walk(element, path):
    yield path, element
    for tag in dict.fromkeys(one.tag for one in element):
        same = element.findall(tag)
        for place, one in enumerate(same, 1):
            yield from walk(one, f"{path}/{tag.rpartition('}')[2]}" + (f"[{place}]" if len(same) > 1 else ""))


def test_every_entry_of_a_generated_document_is_converted():
    assert check(document().encode()) == {(template, True): 1 for template in COUNTED}


@pytest.mark.integration
def test_at_least_95_percent_of_vendor_entries_are_converted_and_few_documents_need_review(test_data):
    entries, paths = Counter(), sorted((test_data / "ccda").glob("*.xml"))
    for path in paths:
        entries += check(path.read_bytes())
    for template in COUNTED:
        converted, missing = entries[template, True], entries[template, False]
        assert converted >= 0.95 * (converted + missing) > 0, template
    assert 0 < 5 * entries["needs review"] <= len(paths)
