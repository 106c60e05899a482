"""Bodies of Open mHealth keep to their schemas, or every fault is named."""

from __future__ import annotations

import json
from datetime import UTC
from typing import Any

import pytest

from consilium.applications.devices.formats.open_mhealth import read_open_mhealth
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.tests.open_mhealth_fixtures import GLUCOSE, HEADER, NOON
from consilium.ledger.errors import Refused


def read(value: Any, schema: str = "") -> Any:
    return read_open_mhealth(json.dumps(value).encode(), UTC, schema)


def test_a_body_becomes_a_reading_and_its_context_becomes_remarks() -> None:
    found = read(GLUCOSE | {"temporal_relationship_to_meal": "fasting"})
    (value,) = found.readings[0].values
    assert (kind_of(value.kind), value.number, value.unit) == (measurements.GLUCOSE, 95, "mg/dL")
    assert found.remarks[0].says == ("|fasting",)


def test_the_header_gives_a_reading_its_id_arrival_time_and_person() -> None:
    (found,) = read({"header": HEADER | {"user_id": "ada"}, "body": GLUCOSE}).readings
    assert (found.names, found.person) == (("omh|one",), ("omh|ada",))
    assert (found.arrived_ms or 0) - (found.taken_ms or 0) == 60_000


def test_a_statistic_is_not_treated_as_a_glucose_reading() -> None:
    months = {
        "time_interval": {
            "start_date_time": "2026-01-01T00:00:00Z",
            "duration": {"value": 4, "unit": "Mo"},
        }
    }
    (found,) = read(GLUCOSE | {"effective_time_frame": months, "descriptive_statistic": "minimum"}).readings
    assert kind_of(found.values[0].kind) is None


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (
            {"blood_glucose": {"value": "95", "unit": "mg/dL"}},
            "blood_glucose.value: '95' is not of type 'number'",
        ),
        ({"blood_glucose": {"value": 95, "unit": "mg"}}, "'mg' is not one of ['mg/dL', 'mmol/L']"),
        ({"blood_glucose": {"value": 95}}, "blood_glucose: 'unit' is a required property"),
        ({"descriptive_statistic": "minmum"}, "'minmum' is not one of ['average'"),
        ({"effective_time_frame": {"date_time": "noon"}}, "the time is not a time: 'noon'"),
        (
            {"effective_time_frame": {"time_interval": {"start_date_time": "2026-03-02T12:00:00Z"}}},
            "time interval without its end",
        ),
        (
            {"effective_time_frame": {"time_interval": {"date": "2026-03-02", "part_of_day": "morning"}}},
            "the time is not a time",
        ),
    ],
)
def test_a_schema_violation_is_named_in_the_error(change: dict[str, Any], reason: str) -> None:
    with pytest.raises(Refused) as refused:
        read(GLUCOSE | change)
    assert reason in refused.value.detail


def test_older_schemas_allow_parts_of_a_day_and_readings_without_a_time() -> None:
    morning = {"time_interval": {"date": "2026-03-02", "part_of_day": "morning"}}
    assert read(GLUCOSE | {"effective_time_frame": morning}, "blood-glucose-3.0").readings
    assert read({"blood_glucose": GLUCOSE["blood_glucose"]}, "blood-glucose-2.0").readings[0].taken_ms is None


def test_a_step_count_requires_a_time_interval() -> None:
    with pytest.raises(Refused, match="'time_interval' is a required property"):
        read({"step_count": {"value": 60, "unit": "steps"}, "effective_time_frame": NOON})


def test_a_data_point_with_an_unsupported_schema_has_no_readings() -> None:
    walk = HEADER | {"schema_id": {"namespace": "omh", "name": "physical-activity", "version": "1.0"}}
    assert read({"header": walk, "body": {}}).readings == ()


@pytest.mark.parametrize(
    ("schema", "body", "kind", "reason"),
    [
        (
            "respiratory-rate-2.0",
            {"respiratory_rate": {"value": 14, "unit": "breaths/min"}},
            measurements.BREATHING,
            "",
        ),
        ("respiratory-rate-2.0", {"respiratory_rate": {"value": 14, "unit": "/min"}}, None, "breaths/min"),
        ("body-height-2.0", {"body_height": {"value": 70, "unit": "in"}}, measurements.HEIGHT, ""),
        (
            "body-mass-index-3.0",
            {"body_mass_index": {"value": 24, "unit": "kg/m^2"}},
            measurements.MASS_INDEX,
            "",
        ),
        (
            "forced-vital-capacity-1.0",
            {"forced_vital_capacity": {"value": 4, "unit": "L"}},
            measurements.FORCED_CAPACITY,
            "",
        ),
        (
            "total-sleep-time-1.0",
            {"total_sleep_time": {"value": 7, "unit": "h"}},
            None,
            "'time_interval' is a required",
        ),
        (
            "physical-activity-1.2",
            {"distance": {"value": 2, "unit": "km"}},
            None,
            "'activity_name' is a required",
        ),
    ],
)
def test_other_measurement_schemas_are_parsed_and_validated(
    schema: str, body: Any, kind: Any, reason: str
) -> None:
    body = body | {"effective_time_frame": NOON}
    if reason:
        with pytest.raises(Refused, match=reason):
            read(body, schema)
    else:
        assert kind_of(read(body, schema).readings[0].values[0].kind) is kind


def test_the_error_lists_every_missing_header_field() -> None:
    with pytest.raises(Refused, match="header: 'id' is a required property; header: 'schema_id' is"):
        read({"header": {"creation_date_time": "2026-03-02T12:01:00Z"}, "body": {}})


def test_data_points_can_be_a_json_list_or_one_per_line() -> None:
    point = json.dumps({"header": HEADER, "body": GLUCOSE}).encode()
    assert len(read_open_mhealth(b"[" + point + b"," + point + b"]", UTC).readings) == 2
    assert len(read_open_mhealth(point + b"\n" + point + b"\n", UTC).readings) == 2
    with pytest.raises(Refused, match="line 2: 'header' is a required property"):
        read_open_mhealth(point + b'\n{"body": {}}', UTC)
