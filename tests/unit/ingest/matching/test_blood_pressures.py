"""A blood pressure is one panel, however its halves arrive and change."""

from __future__ import annotations

from contextlib import contextmanager

import pytest

from consilium.formats.us_core import blood_pressure
from tests.support.tables import for_each
from tests.unit.ingest.correction_cases import MemoryChart
from tests.unit.ingest.readers.cda.documents import document
from tests.unit.ingest.us_core_cases import (
    CDA_PRESSURE,
    DIASTOLIC,
    SYSTOLIC,
    cda_vitals,
    obx,
    pressure,
    vitals,
)

OBSERVATION = "Observation"


def readings(chart):
    """Return each current Observation as `128/82`, or as `128` if it is a half."""
    return sorted(
        "/".join(
            str(part.get("valueQuantity", {}).get("value", "?")) for part in result.get("component", [result])
        )
        for result in chart.resources(OBSERVATION)
    )


@contextmanager
def without_panels():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(blood_pressure, "pairs", lambda observations: ())
        yield


CASES = {
    "a pair": ([pressure(1)], ["128/82"], []),
    "the diastolic value first": ([vitals(1, obx(DIASTOLIC, 82), obx(SYSTOLIC, 128))], ["128/82"], []),
    "two sub-IDs": ([vitals(1, obx(SYSTOLIC, 128, sub_id=1), obx(DIASTOLIC, 82, sub_id=2))], ["128/82"], []),
    "two pairs at one time": (
        [vitals(1, obx(SYSTOLIC, 128), obx(DIASTOLIC, 82), obx(SYSTOLIC, 140), obx(DIASTOLIC, 90))],
        ["128/82", "140/90"],
        [],
    ),
    "an uncertain partner": (
        [vitals(1, obx(SYSTOLIC, 128), obx(SYSTOLIC, 140), obx(DIASTOLIC, 90))],
        ["128", "140", "90"],
        [],
    ),
    "two times": (
        [vitals(1, obx(SYSTOLIC, 128, time="202603100601"), obx(DIASTOLIC, 82, time="202603100900"))],
        ["128", "82"],
        [],
    ),
    "a correction in another posture": (
        [vitals(1, obx("8459-0^^LN", 128), obx("8453-3^^LN", 82)), vitals(2, obx("8454-1^^LN", 60, "C"))],
        ["128/82", "60"],
        [],
    ),
    "one text": ([vitals(1, obx("85354-9^BP^LN", "128/82", kind="ST"))], ["128/82"], []),
    "a ratio": ([vitals(1, obx("55284-4^BP^LN", "^128^/^82", kind="SN"))], ["128/82"], []),
    "a corrected pair": ([pressure(1), pressure(2, 130, 85, "C")], ["130/85"], []),
    "another final pair": ([pressure(1), pressure(2, 128, 90)], ["128/82", "128/90"], [OBSERVATION]),
    "a repeated half": (
        [pressure(1), vitals(2, obx(DIASTOLIC, 82)), vitals(3, obx(SYSTOLIC, 128))],
        ["128/82"],
        [],
    ),
    "a corrected systolic value": ([pressure(1), vitals(2, obx(SYSTOLIC, 138, "C"))], ["138/82"], []),
    "a corrected diastolic value": ([pressure(1), vitals(2, obx(DIASTOLIC, 92, "C"))], ["128/92"], []),
    "a systolic correction that arrives first": (
        [vitals(2, obx(SYSTOLIC, 138, "C")), pressure(1)],
        ["138/82"],
        [],
    ),
    "a diastolic correction that arrives first": (
        [vitals(2, obx(DIASTOLIC, 92, "C")), pressure(1)],
        ["128/92"],
        [],
    ),
    "a half that is completed": ([vitals(1, obx(DIASTOLIC, 82)), pressure(2)], ["128/82"], []),
    "a retracted pair": ([pressure(1), pressure(2, status="W")], [], []),
    "a retracted systolic value": ([pressure(1), vitals(2, obx(SYSTOLIC, 128, "W"))], [], [OBSERVATION]),
    "a retracted diastolic value": ([pressure(1), vitals(2, obx(DIASTOLIC, "", "W"))], [], [OBSERVATION]),
    "a retraction beside the right half": (
        [pressure(1), vitals(2, obx(SYSTOLIC, 128), obx(DIASTOLIC, 82, "W"))],
        ["128"],
        [],
    ),
}


@for_each("name", list(CASES))
def test_the_halves_of_a_blood_pressure_form_one_panel(name):
    messages, expected, notices = CASES[name]
    chart = MemoryChart(*messages)
    assert (readings(chart), chart.notices) == (expected, notices)
    assert readings(MemoryChart("".join(messages))) == expected
    assert (
        sum(len(report["result"]) for report in chart.resources("DiagnosticReport")) == len(expected)
        or not expected
    )


@pytest.mark.parametrize("first_id", [70, 0])
def test_a_later_export_replaces_the_halves_that_a_release_stored(first_id):
    export = document([cda_vitals(*CDA_PRESSURE, first_id=first_id)])
    with without_panels():
        chart = MemoryChart(export)
    assert readings(chart) == ["128", "82"]
    chart.add(export.replace("20220105120000", "20230105120000"))
    assert (readings(chart), chart.notices) == (["128/82"], [])


def test_a_resent_pair_keeps_a_correction_that_a_release_stored():
    first_message = pressure(1)
    with without_panels():
        chart = MemoryChart(first_message, vitals(2, obx(DIASTOLIC, 92, "C")))
    chart.add(first_message)
    assert (readings(chart), chart.notices) == (["128/92"], [])


def test_a_panel_has_the_labels_of_both_halves():
    restricted = obx(DIASTOLIC, 82).replace("mmHg|||||F||", "mmHg|||||F||R")
    (panel,) = MemoryChart(vitals(1, obx(SYSTOLIC, 128), restricted)).resources(OBSERVATION)
    assert [label["code"] for label in panel["meta"]["security"]] == ["R"]
