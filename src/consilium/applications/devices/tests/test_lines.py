"""Lines as small devices write them, and what nobody can read."""

from __future__ import annotations

from datetime import UTC

import msgspec
import pytest

from consilium.applications.devices.formats.hub_messages import read_line
from consilium.applications.devices.model.measurements import GLUCOSE, OXYGEN, kind_of
from consilium.applications.devices.model.readings import ClockNote, Reading
from consilium.ledger.errors import Refused

NOW_MS = 1_772_438_400_000


def line(**said: object) -> bytes:
    return msgspec.json.encode({"device": "D1", **said})


def read(**said: object) -> Reading:
    (found,) = read_line(line(**said), UTC, NOW_MS)
    assert isinstance(found, Reading)
    return found


def test_a_json_line_is_parsed_as_a_reading() -> None:
    found = read(run=1, number=41, taken="2026-03-02T08:00:00Z", value=5.4, unit="mmol/L")
    assert (found.run, found.number, found.taken_ms, found.arrived_ms) == (1, 41, NOW_MS, NOW_MS)
    assert (kind_of(found.values[0].kind), str(found.values[0].number)) == (GLUCOSE, "5.4")
    assert kind_of(read(value=91, unit="%").values[0].kind) is OXYGEN


def test_a_blood_pressure_line_is_parsed_into_two_values() -> None:
    found = read(values={"systolic": 141, "diastolic": 87}, unit="mmHg")
    assert [str(one.number) for one in found.values] == ["141", "87"]
    assert found.taken_ms is None  # it has no clock
    assert read(value={"systolic": 141, "diastolic": 87}, unit="mmHg").values == found.values


def test_a_clock_line_gives_the_device_time_or_none_if_it_is_lost() -> None:
    (noted,) = read_line(line(clock="2026-03-02T10:00:00Z"), UTC, NOW_MS)
    assert isinstance(noted, ClockNote)
    assert noted.device_ms == NOW_MS + 7_200_000
    (lost,) = read_line(line(clock=None), UTC, NOW_MS)
    assert isinstance(lost, ClockNote)
    assert lost.device_ms is None


@pytest.mark.parametrize(
    ("said", "number", "unit"),
    [
        ({"value": "95,5", "unit": "%"}, "95.5", "%"),
        ({"value": "95.5 %"}, "95.5", "%"),
        ({"value": "1.234,5", "kind": "steps"}, "1234.5", "{steps}"),
        ({"value": {"oxygen": "95,5"}}, "95.5", "%"),
        ({"value": 95.50, "unit": None, "kind": "oxygen"}, "95.5", "%"),
        ({"value": "5,4 mmol/L"}, "5.4", "mmol/L"),
    ],
)
def test_a_number_may_be_written_as_in_a_table(said: dict[str, object], number: str, unit: str) -> None:
    (value,) = read(**said).values
    assert (str(value.number), value.unit) == (number, unit)


def test_meter_texts_such_as_hi_and_120_over_80_are_parsed() -> None:
    (value,) = read(value="HI", unit="mg/dL").values
    assert (value.number, value.bound) == (None, ">")
    for said in ({"value": "120/80 mmHg"}, {"value": "120/80", "kind": "blood pressure"}):
        assert read(**said).values == read(values={"systolic": 120, "diastolic": 80}, unit="mmHg").values


@pytest.mark.parametrize(
    "taken",
    ["02.03.2026 08:00", "2 March 2026 08:00", 1_772_438_400, "1772438400000", "20260302 0800"],
)
def test_a_time_may_be_written_as_in_a_table(taken: object) -> None:
    assert read(value=97, taken=taken).taken_ms == NOW_MS


def test_a_date_without_a_time_spans_the_day_but_cannot_set_a_clock() -> None:
    for taken in ("02.03.2026", "2026-03-02"):
        found = read(value=97, taken=taken)
        assert (found.until_ms or 0) - (found.taken_ms or 0) == 86_400_000
        with pytest.raises(Refused, match="time of day"):
            read_line(line(clock=taken), UTC, NOW_MS)


@pytest.mark.parametrize(
    ("shown", "taken_ms"),
    [
        ("1970-01-01T00:01:00Z", 60_000),
        ("1970-01-01T00:01:00+01:00", 60_000),  # it began anew, and knows no zone
        ("2255-01-01T00:00:00Z", 8_993_721_600_000),
        ("1904-01-01T00:00:00Z", None),
        ("0000-00-00 00:00:00", None),
        (60, None),
        ("", None),
    ],
)
def test_any_device_time_is_accepted_for_readings_and_clock_comparisons(
    shown: object, taken_ms: int | None
) -> None:
    assert read(value=97, taken=shown).taken_ms == taken_ms
    (noted,) = read_line(line(clock=shown), UTC, NOW_MS)
    assert isinstance(noted, ClockNote)
    assert noted.device_ms == taken_ms


def test_an_unknown_measurement_kind_is_stored_under_its_name() -> None:
    found = read(value=3, kind="mood")
    assert found.values[0].kind == ("|mood",)


def test_a_fhir_observation_on_one_line_is_parsed() -> None:
    observation = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"coding": [{"system": "http://loinc.org", "code": "2339-0"}]},
        "effectiveDateTime": "2026-03-02T08:00:00Z",
        "device": {"identifier": {"system": "urn:serial", "value": "D1"}},
        "valueQuantity": {
            "value": 97,
            "unit": "mg/dL",
            "system": "http://unitsofmeasure.org",
            "code": "mg/dL",
        },
    }
    (found,) = read_line(msgspec.json.encode(observation), UTC, NOW_MS)
    assert found.device == ("urn:serial|D1",)


@pytest.mark.parametrize(
    ("said", "code", "reason"),
    [
        (
            {"value": 97, "unit": "grains", "kind": "glucose"},
            "wrong_unit",
            "'grains' is not a unit for blood glucose",
        ),
        ({"value": 97, "unit": "furlong"}, "wrong_unit", "'furlong' is not a known unit"),
        ({"value": "97 furlong"}, "wrong_unit", "'furlong' is not a known unit"),
        ({"value": 97, "taken": "yesterday"}, "bad_line", "`taken`: 'yesterday' is not a time"),
        ({"value": 97, "taken": "3/2/2026 08:00"}, "bad_line", "may be 2026-02-03 or 2026-03-02"),
        ({"value": 97, "arrived": "1970-01-01"}, "bad_line", "`arrived`: the year"),
        ({}, "bad_line", "neither a value nor a clock"),
        ({"value": "seventy"}, "bad_line", "`value`: 'seventy' is not a number"),
        ({"value": "1,234", "kind": "steps"}, "bad_line", "may be 1234 or 1.234"),
        ({"value": True}, "bad_line", "`value` must be a number"),
        ({"value": 97, "number": -1}, "bad_line", "`number` must be a whole number"),
        ({"value": 97, "colour": "red"}, "bad_line", "`colour` is not a known field"),
        ({"value": 1, "kind": "k" * 200}, "bad_member", "too long"),
        ({"values": {"k" * 300: 1}}, "bad_member", "too long"),
        ({"values": {f"mood {number}": 1 for number in range(65)}}, "bad_member", "too many"),
    ],
)
def test_an_invalid_line_is_rejected_with_its_code_and_reason(
    said: dict[str, object], code: str, reason: str
) -> None:
    with pytest.raises(Refused) as refused:
        read_line(line(**said), UTC, NOW_MS)
    assert refused.value.code == f"devices.{code}"
    assert reason in refused.value.detail


@pytest.mark.parametrize(
    "raw", [b"", b"x", b"[]", b"[" * 100_000, b'{"device": "' + b"x" * 300 + b'"}', b"\xff\xfe"]
)
def test_a_malformed_line_is_rejected_without_crashing_the_reader(raw: bytes) -> None:
    with pytest.raises(Refused, match="devices"):
        read_line(raw, UTC, NOW_MS)
