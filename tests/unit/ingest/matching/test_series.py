"""Serial results of one order stay separate, and versions of one result do not, in any order of arrival."""

from __future__ import annotations

import itertools
import json

import pytest

from consilium.ingest.matching.deduplication import RecordDeduplicator
from consilium.ingest.matching.fingerprints import Fingerprinter, Stage
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.payloads import prepare
from consilium.ingest.readers.input_files import read_chart
from tests.unit.ingest.readers.hl7v2.messages import message, segment


def glucose(value: str, status: str, observed: str, sent: str, taken: str = "100500", whole: str = "") -> str:
    obr = segment("OBR", {3: "F1", 4: "2339-0^Glucose^LN", 7: f"202603{taken}", 25: whole})
    time = observed and f"20260310{observed}"
    obx = segment("OBX", {2: "NM", 3: "2339-0^Glucose^LN", 5: value, 11: status, 14: time})
    return message("ORU^R01", obr, obx, sent=f"20260310{sent}+0100")


def chart_after(*files: str) -> list[float]:
    """Import each file, and return the values of the current results."""
    index, resources = RecordIndex(), {}
    for text in files:
        bundle = read_chart(text.encode())
        found = RecordDeduplicator(Fingerprinter(bytes(32), bytes(32)), index).sort(
            prepare(bundle).payloads, bundle.entries
        )
        resources |= {one.record: json.loads(one.raw) for one in found.payloads}
        resources |= {one.new.record: resources[one.origin] for one in found.copies}
    current = (one[-1] for one in index.resources if one and not one[-1].withdrawal)
    results = (one for one in current if one.kind == "Observation" and one.stage is not Stage.RETRACTED)
    return sorted(resources[one.record]["valueQuantity"]["value"] for one in results)


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        (
            [("2.1", "F", "0600", "0605"), ("5.4", "F", "1000", "1005"), ("7.9", "F", "1400", "1405")],
            [2.1, 5.4, 7.9],
        ),
        (
            [("2.1", "F", "0600", "0605"), ("5.4", "F", "1000", "1005"), ("5.9", "C", "1000", "1100")],
            [2.1, 5.9],
        ),
        ([("2.1", "F", "0600", "0605"), ("5.4", "P", "1000", "1005")], [2.1, 5.4]),
        ([("3.9", "P", "", "0600"), ("4.0", "P", "0700", "0705"), ("6.8", "F", "0900", "0905")], [6.8]),
        ([("2.1", "F", "0600", "0605"), ("3.1", "C", "0545", "0700")], [3.1]),
        ([("2.1", "F", "", "0605", "100500", "F"), ("3.1", "C", "", "0700", "100530", "C")], [3.1]),
        ([("2.1", "F", "", "0605", "100500", "F"), ("3.1", "F", "", "0700", "092300", "C")], [3.1]),
        ([("2.1", "F", "", "0605", "100500", "F"), ("3.1", "C", "", "0700", "100530", "F")], [3.1]),
        (
            [
                ("2.1", "F", "0600", "0605", "100600", "F"),
                ("5.4", "F", "1000", "1005", "101000", "F"),
                ("5.9", "C", "1000", "1100", "101000", "C"),
            ],
            [2.1, 5.9],
        ),
    ],
)
def test_the_chart_does_not_depend_on_the_order_of_messages(events, expected):
    for order in itertools.permutations([glucose(*one) for one in events]):
        assert chart_after(*order) == chart_after("".join(order)) == expected


def test_corrections_with_their_own_timestamps_replace_the_earlier_result():
    events = [("2.1", "F", "0600", "0605"), ("3.1", "C", "0700", "0705"), ("4.1", "C", "0800", "0805")]
    files = [glucose(*one) for one in events]
    assert chart_after(*files) == chart_after("".join(files)) == [4.1]


def test_a_correction_that_could_mean_several_results_withdraws_none():
    events = [("2.1", "F", "0600", "0605"), ("5.4", "F", "1000", "1005"), ("3.1", "C", "0545", "1100")]
    files = [glucose(*one) for one in events]
    assert chart_after(*files) == [2.1, 3.1, 5.4]
    assert chart_after(*files, glucose("2.1", "W", "0600", "1200")) == [3.1, 5.4]


@pytest.mark.parametrize(("status", "expected"), [("C", [3.1]), ("W", [])])
def test_a_correction_without_a_time_applies_to_the_only_result(status, expected):
    assert chart_after(glucose("2.1", "F", "0600", "0605"), glucose("3.1", status, "", "0700")) == expected


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ([("P1|", "4.0", "P", "0600"), ("P1|F1", "6.8", "F", "0700")], [6.8]),
        ([("P1|", "4.0", "P", "0800"), ("P1|F1", "6.8", "F", "0700")], [6.8]),
        ([("P1|F1", "4.0", "F", "0600"), ("P1|", "6.8", "C", "0700")], [6.8]),
        ([("P1|", "3.0", "P", "0600"), ("P1|F1", "4.0", "F", "0700"), ("|F1", "6.8", "C", "0800")], [6.8]),
        ([("P1|", "4.0", "F", "0600"), ("P1|F1", "4.0", "W", "0700")], []),
        ([("P1|F1", "4.0", "F", "0600"), ("P1|F2", "6.8", "F", "0700")], [4.0, 6.8]),
    ],
)
def test_hl7_messages_match_an_order_by_either_its_placer_or_its_filler_number(events, expected):
    files = [
        glucose(value, status, "", sent).replace("||F1|", f"|{numbers}|")
        for numbers, value, status, sent in events
    ]
    for order in itertools.permutations(files):
        assert chart_after(*order) == chart_after(*order, *order) == chart_after("".join(order)) == expected
