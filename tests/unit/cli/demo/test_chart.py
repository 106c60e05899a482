"""The demo patient's chart is valid, general and current."""

import json
from datetime import date, timedelta

import pytest

from consilium.cli.demo import chart
from consilium.contracts.kernel.classes import GENERAL
from consilium.ingest.classification.table import network_table
from consilium.ingest.payloads import prepare
from consilium.ingest.validation.bundle import parse_bundle

HOSPITALS = (chart.at_st_anna, chart.at_northgate, chart.at_riverside)


@pytest.mark.parametrize("records_at", HOSPITALS)
def test_a_consent_to_the_general_records_covers_the_whole_chart(records_at):
    payloads = prepare(
        parse_bundle(records_at(date(2028, 2, 29))), network_table().with_screening(True)
    ).payloads
    assert [payload.raw for payload in payloads if payload.classes != (GENERAL,)] == []


@pytest.mark.parametrize("today", [date(2027, 1, 1), date(2044, 2, 29)])
def test_the_trend_spans_hospitals_and_ends_yesterday(today):
    resources = [
        entry["resource"] for records_at in HOSPITALS for entry in json.loads(records_at(today))["entry"]
    ]
    trend = sorted(
        (resource["effectiveDateTime"], resource["valueQuantity"]["value"])
        for resource in resources
        if resource.get("code", {}).get("text") == "Hemoglobin A1c"
    )
    assert [value for _, value in trend] == [8.9, 8.1, 7.6, 7.2, 6.8]
    assert trend[-1][0] == (today - timedelta(days=1)).isoformat()
