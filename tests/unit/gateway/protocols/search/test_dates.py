"""Dates as spans, and what each prefix means."""

from __future__ import annotations

import pytest

from consilium.gateway.protocols.search import dates
from consilium.ledger.errors import Refused

NOW = dates.span("2024-06-01")[0]


def meets(element, wanted, data_type="dateTime"):
    return any(dates.parse_date_predicate(wanted, NOW).holds(one) for one in dates.read(element, data_type))


@pytest.mark.parametrize(
    ("written", "within"),
    [
        ("2024", "2024-12-31T23:59:59.999Z"),
        ("2024-02", "2024-02-29"),
        ("9999-12", "9999-12-31"),
        ("2024-02-29", "2024-02-29T23:59:59Z"),
        ("2024-02-29T10:30", "2024-02-29T10:30:59.999Z"),
        ("2024-02-29T10:30:00+02:00", "2024-02-29T08:30:00Z"),
        ("2024-02-29T10:30:00 02:00", "2024-02-29T08:30:00Z"),
        ("2024-02-29T10:30:00-02:30", "2024-02-29T13:00:00Z"),
    ],
)
def test_a_partial_date_covers_its_whole_span(written, within):
    start, end = dates.span(written)
    first, last = dates.span(within)
    assert start <= first < last <= end


@pytest.mark.parametrize(
    "text", ["", "24", "2024-13", "2023-02-29", "0000", "2024-01-01T25:00:00Z", "ge", "xx2024", "2024-1"]
)
def test_an_invalid_date_is_refused(text):
    with pytest.raises(Refused) as refused:
        dates.parse_date_predicate(text, NOW)
    assert refused.value.code == "search.bad_value"


def test_a_day_matches_a_month_search_but_a_month_does_not_match_a_day_search():
    assert meets("2024-03-14", "2024-03")
    assert not meets("2024-03", "2024-03-14")
    assert meets("2024-03", "gt2024-03-14")
    assert not meets("2024-03", "sa2024-03-14")


def test_a_period_without_an_end_is_open_ended():
    assert meets({"start": "2020-01-01"}, "ge2500", "Period")
    assert not meets({"start": "2020-01-01"}, "eb2500", "Period")
    assert not meets({}, "ge1000", "Period")


def test_the_ap_prefix_allows_a_tenth_of_the_distance_from_now():
    assert meets("2023-06-20", "ap2023-06-01")
    assert not meets("2023-08-20", "ap2023-06-01")


def test_a_timing_is_compared_by_its_outer_limits():
    events = {"event": ["2024-01-01", "2024-03-01"]}
    assert meets(events, "2024", "Timing")
    assert not meets(events, "2024-01", "Timing")
    assert meets({"repeat": {"boundsPeriod": {"start": "2024-01-01"}}}, "ge2024", "Timing")
    assert not meets({"repeat": {"frequency": 1}}, "ge1000", "Timing")
