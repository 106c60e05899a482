"""A radiology system's orders and reports name their images."""

import pytest

from consilium.contracts.kernel.classes import NAMES
from consilium.formats.dicom import attributes as tags
from consilium.ingest.classification.classifier import classify
from consilium.ingest.classification.imaging import linked_names
from consilium.ingest.classification.links import SourcedResource, named_classes
from consilium.ingest.classification.table import network_table
from tests.unit.ingest.readers.hl7v2.converting import Converted

IMAGE = {tags.ACCESSION_NUMBER: tags.element("SH", "A77"), tags.STUDY_UID: tags.element("UI", "2.999.5")}


def convert(message_type, fields, *segments):
    fields = {1: "1", 2: "P1", 3: "F1", 4: "X1^CT chest^L", 25: "F"} | fields
    request = "|".join(["OBR", *(fields.get(number, "") for number in range(1, 32))])
    header = f"MSH|^~\\&|HIS|North|CONSILIUM|North|20260101120000+0000||{message_type}|1|P|2.5.1"
    person = "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon^Ada||19610412|F"
    converted = Converted("\r".join([header, person, "ORC|NW|P1|F1", request, *segments]))
    assert converted.faults == []
    return converted


@pytest.mark.parametrize(("reason", "expected"), [("^HIV infection", {"hiv"}), ("^Cough", set())])
@pytest.mark.parametrize(
    ("message_type", "fields", "segments"),
    [
        ("ORM^O01", {18: "A77"}, []),
        ("ORM^O01", {4: "X2^Kopf^L", 18: "A77", 24: "MR"}, []),
        ("ORM^O01", {}, ["ZDS|2.999.5^RIS^Application^DICOM"]),
        ("OMI^O23", {}, ["IPC|A77^RIS|RP1"]),
    ],
)
def test_an_image_finds_the_categories_of_its_order(message_type, fields, segments, reason, expected):
    orders = [
        SourcedResource(None, convert(message_type, fields | {31: reason}, *segments).one("ServiceRequest"))
    ]
    classes = named_classes(orders, [classify(orders)[0].classes], network_table())
    assert {NAMES[code] for name in linked_names(IMAGE) for code in classes.get(name, ())} == expected


@pytest.mark.parametrize(("section", "expected"), [("RAD", ["A77"]), ("CH", [])])
def test_only_an_imaging_report_has_an_accession_number_in_obr_18(section, expected):
    report = convert("ORU^R01", {18: "A77", 24: section}, "OBX|1|TX|&IMP||Normal.||||||F").one(
        "DiagnosticReport"
    )
    assert [study["identifier"]["value"] for study in report.get("imagingStudy", ())] == expected
