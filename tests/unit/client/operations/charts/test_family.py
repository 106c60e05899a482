"""The SDK finds the parts that the shared vectors name."""

import pytest

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import record_links
from consilium.client.operations.charts.family import Family
from consilium.client.operations.network.history import RecordLine
from consilium.ingest.readers import original
from tests.support.record_parts import CASES, KINDS


def chart_of(lines):
    chart = record_links.ChartLinks(
        [
            RecordLine(
                bytes.fromhex(line["record"]),
                line["compartment"].encode(),
                line["bundle"].encode(),
                0,
                1,
                line["author"].encode(),
                line["recordedMs"],
                b"",
                visible=not line["isErased"],
                erased=line["isErased"],
                later=line["later"] and bytes.fromhex(line["later"]),
            )
            for line in lines
        ],
        b"patient",
    )
    for line in lines:
        if line["header"]:
            header = HeaderFields(media_type="application/fhir+json", **line["header"])
            chart.add(bytes.fromhex(line["record"]), record_links.links_of(header, line["text"].encode()))
    return chart


def hex_ids(record_ids):
    return sorted(record_id.hex() for record_id in record_ids)


@pytest.mark.parametrize("name", CASES)
def test_each_action_takes_the_parts_that_the_vector_names(name):
    case = CASES[name]
    family = Family(chart_of(case["lines"]), list(map(bytes.fromhex, case["named"])))
    found = {kind: hex_ids(getattr(family, kind)) for kind in KINDS} | {"isComplete": family.is_complete}
    for action in case["actions"]:
        selection = family.select(action)
        found[action] = {field: hex_ids(getattr(selection, field)) for field in ("taken", "left", "unread")}
        found[action]["shared"] = {part.hex(): hex_ids(users) for part, users in selection.shared.items()}
    assert found == case["expected"]


def test_the_importers_original_is_recognised():
    document = original.original_document(b"MSH|", "text/plain", "", "Patient/1", ["Observation/1"])
    links = record_links.links_of(
        HeaderFields("DocumentReference", "", "application/fhir+json"), document.raw
    )
    assert links.converted == {"Observation/1"}
