"""Tables as people, meters and spreadsheets write them: the same readings, or what to write instead."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, strategies as st

from consilium.applications.devices.formats.readers import read
from consilium.applications.devices.formats.tables import read_table
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.model.readings import Reading
from consilium.applications.devices.tests.tables_fixtures import SAME
from consilium.ledger.errors import Refused

BERLIN = ZoneInfo("Europe/Berlin")


def table(text: str) -> tuple[Reading, ...]:
    return read_table(text.encode(), BERLIN).readings


def numbers(found: tuple[Reading, ...]) -> list[list[Decimal | None]]:
    return [[value.number for value in one.values] for one in found]


@pytest.mark.parametrize("text", SAME)
def test_different_table_notations_yield_the_same_readings(text: str) -> None:
    first, second, *_ = table(text)
    assert first.taken_ms == datetime(2026, 3, 2, 7, 0, tzinfo=UTC).timestamp() * 1000
    assert (second.taken_ms or 0) - first.taken_ms == 300_000
    assert [one.values[0].number for one in (first, second)] == [95, 102]
    assert first.values[0].unit == "mg/dL"
    assert kind_of(first.values[0].kind) is measurements.GLUCOSE


def test_a_dot_is_accepted_between_hours_and_minutes() -> None:
    dotted, plain = (read_table(f"time,pulse\n2026-03-02 08{sign}30,70\n".encode(), UTC) for sign in ".:")
    assert dotted == plain


def test_a_two_word_heading_such_as_peak_flow_is_recognised() -> None:
    found = table("time,weight_kg,peak flow (L/min)\n2026-03-02 08:00,80,420\n")
    assert [kind_of(one.kind) for one in found[0].values] == [measurements.WEIGHT, measurements.PEAK_FLOW]


def test_rows_with_the_same_time_are_numbered_by_position() -> None:
    found = table("time,pulse\n2026-03-02 08:00,70\n2026-03-02 08:00,71\n")
    assert [one.number for one in found] == [1, 2]


def test_a_blood_pressure_parses_the_same_from_one_cell_or_separate_columns() -> None:
    apart = table("Datum,DIA,SYS,Puls\n2026-03-02,80,120,65\n")
    together = table("Datum;Blutdruck\n2026-03-02;120/80/65\n")
    assert numbers(apart) == numbers(together) == [[120, 80, 65]]


def test_lo_and_less_than_cells_are_read_as_below_the_meter_range() -> None:
    found = table("time,glucose mg/dL\n2026-03-02 08:00,95\n2026-03-02 09:00,LO\n2026-03-02 10:00,<40\n")
    assert [(one.values[0].number, one.values[0].bound) for one in found[1:]] == [(None, "<"), (40, "<")]


def test_an_empty_cell_is_a_reading_that_is_not_counted() -> None:
    found = table("time,glucose_mg_dl\n2026-03-02 08:00,95\n2026-03-02 08:05,\n2026-03-02 08:10,n/a\n")
    assert [one.counts for one in found] == [True, False, False]


def test_a_missing_unit_is_inferred_from_the_values() -> None:
    assert table("time,BG\n2026-03-02 08:00,5.2\n")[0].values[0].unit == "mmol/L"
    assert table("time,temp\n2026-03-02 08:00,98.6\n")[0].values[0].unit == "[degF]"


def test_a_pulse_column_sampled_faster_than_a_heartbeat_is_a_waveform() -> None:
    rows = "".join(f"2026-03-02 08:00:00.{place:02}0,{300 + place}\n" for place in range(50))
    assert kind_of(table("datetime,hr\n" + rows)[0].values[0].kind) is measurements.SIGNAL


@pytest.mark.parametrize("newest_first", [False, True])
def test_the_repeated_hour_at_the_end_of_daylight_saving_is_resolved_by_row_order(newest_first: bool) -> None:
    start = datetime(2025, 10, 26, 0, 0, tzinfo=UTC)
    moments = [start + timedelta(minutes=15 * place) for place in range(12)]
    rows = [f"{one.astimezone(BERLIN):%Y-%m-%d %H:%M},70" for one in moments]
    found = table("\n".join(["time,pulse", *(rows[::-1] if newest_first else rows)]))
    times = [one.taken_ms for one in found]
    assert (times[::-1] if newest_first else times) == [one.timestamp() * 1000 for one in moments]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "it is empty"),
        ("time,pulse\n", "no row has a time and a number"),
        ("2026-03-02 08:00,95\n", "the table has no header row"),
        ("day,pulse\n2/3/2026,70\n3/4/2026,71\n", "line 2: '2/3/2026' may be 2026-02-03 or 2026-03-02"),
        ("time;steps\n2026-03-02;10.600\n", r"column 'steps': '10.600' may be 10600 or 10.600"),
        ("time,weight\n2026-03-02,75\n", "column 'weight' has no unit: add kg or"),
        (
            "time,pulse\n2026-03-02 08:00,70\n2026-03-02 08:01,seventy\n",
            "line 3, column 'pulse': 'seventy' is no",
        ),
        ("time,weight_kg\n2026-03-02 08:00,71,5\n", "line 2 has a value without a column name"),
        ("time,pulse\n2026-03-02 08:00,70\nsoon,71\n", "line 3: 'soon' is not a time"),
        ("time,pulse\n2026-03-02 08:00,70\n2026-02-30 08:00,71\n", "line 3: '2026-02-30' is not a date"),
        ("time,pulse\n46083.5,70\n", "'46083.5' may be a spreadsheet date serial"),
    ],
)
def test_a_table_error_names_the_location_and_the_remedy(text: str, reason: str) -> None:
    with pytest.raises(Refused, match=reason) as refused:
        table(text)
    assert refused.value.code == "devices.bad_table"


def test_a_unit_of_another_measurement_is_rejected() -> None:
    with pytest.raises(Refused, match="column 'pulse_kg': 'kg' is not a unit for pulse"):
        table("time,pulse_kg\n2026-03-02 08:00,70\n")


@given(
    st.lists(st.tuples(st.integers(0, 10**9), st.decimals(20, 600, places=1)), min_size=1, max_size=20),
    st.sampled_from([",", ";", "\t"]),
)
def test_table_times_and_values_round_trip(rows: list[tuple[int, Decimal]], separator: str) -> None:
    start = datetime(2026, 1, 1, tzinfo=UTC)
    lines = [
        f"{(start + timedelta(milliseconds=after)).isoformat()}{separator}{value}" for after, value in rows
    ]
    found = table("\n".join([f"time{separator}glucose_mg_dl", *lines]))
    assert [(one.taken_ms, one.values[0].number) for one in found] == [
        (round(start.timestamp() * 1000) + after, value) for after, value in rows
    ]


@pytest.mark.parametrize(
    ("raw", "reason"),
    [
        (
            b"\xe2\x00\x00\x04\x80\x00\x00\x00",
            "binary IEEE 11073-20601 messages.* configure the gateway to write FHIR",
        ),
        (b"PK\x03\x04...", "save the sheet with the readings as CSV"),
        (b'// from the meter\n{"heart_rate": 1}', "'// from the meter' precedes the JSON: remove it"),
    ],
)
def test_a_binary_file_is_rejected_with_advice(raw: bytes, reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        read(raw, UTC)


@pytest.mark.parametrize(
    "raw",
    [
        b'{"resourceType": "Observation", "code": {}, "valueInteger": 5, "effectiveDateTime": "2026-03-02"}',
        b'\xef\xbb\xbf{"heart_rate": {"value": 70, "unit": "beats/min"}, '
        b'"effective_time_frame": {"date_time": "2026-03-02T08:00:00Z"}}',
        "time,pulse\n2026-03-02 08:00,70".encode("utf-16"),
        b"```csv\ntime,pulse\n2026-03-02 08:00,70\n```\n",
    ],
)
def test_the_file_format_is_detected_from_its_content(raw: bytes) -> None:
    assert len(read(raw, UTC).readings) == 1
