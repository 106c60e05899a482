"""Date search, which compares spans: `2024-03` is all of March.

A span is a half-open pair of microseconds since 1970. Values without an offset are in the institution's zone.

Source: FHIR R4 search.html#date, search.html#prefix.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from consilium.formats import dates, strict
from consilium.gateway.protocols.search.predicates import ValuePredicate, bad_value, split_prefix

Span = tuple[int, int]

EARLIEST: Final = -(10**18)
LATEST: Final = 10**18
"""The bounds of an open-ended Period: before the year 1, and after 9999."""


def span(text: str) -> Span:
    """Return the span of a date, dateTime or instant at its written precision. Raises ValueError."""
    parsed_date = dates.parse(text.replace(" ", "+"))  # An unescaped plus in a URL arrives as a space.
    if parsed_date.precision == "hour":
        raise ValueError("FHIR requires the minutes with the hour")
    return parsed_date.span_us(strict.date_zone())


def read(element: Any, data_type: str) -> Iterator[Span]:
    """Yield an element's span, or nothing if it has no valid time. A Timing gives its outer limits."""
    if data_type == "Period":
        yield from _period_span(element)
    elif data_type == "Timing":
        event_spans = [
            event_span for event in element.get("event", ()) for event_span in read(event, "dateTime")
        ]
        bounds = element.get("repeat", {}).get("boundsPeriod")
        if event_spans:
            yield min(low for low, _ in event_spans), max(high for _, high in event_spans)
        elif bounds:
            yield from _period_span(bounds)
    elif isinstance(element, str):
        try:
            yield span(element)
        except ValueError:
            return


def _period_span(period: Mapping[str, Any]) -> Iterator[Span]:
    starts, ends = (list(read(period.get(name), "dateTime")) for name in ("start", "end"))
    if starts or ends:
        yield starts[0][0] if starts else EARLIEST, ends[0][1] if ends else LATEST


def parse_date_predicate(text: str, now_us: int) -> ValuePredicate:
    """Parse a date search value with its prefix. `now_us`, in microseconds, is used for `ap`. Raises Refused."""
    prefix, date_text = split_prefix(text)
    try:
        low, high = span(date_text)
    except ValueError:
        raise bad_value(text, "is not a date such as 2024-03-01 or ge2024-03-01T08:00:00Z") from None
    if prefix == "ap":
        # HL7 recommends a margin of 10% of the distance from now.
        margin = abs(now_us - low) // 10
        low, high = low - margin, high + margin
    return ValuePredicate(_TESTS[prefix](low, high))


_TESTS: Final[Mapping[str, Callable[[int, int], Callable[[Span], bool]]]] = {
    "eq": lambda low, high: lambda interval: low <= interval[0] and interval[1] <= high,
    "ne": lambda low, high: lambda interval: not (low <= interval[0] and interval[1] <= high),
    "gt": lambda low, high: lambda interval: interval[1] > high,
    "lt": lambda low, high: lambda interval: interval[0] < low,
    "ge": lambda low, high: lambda interval: interval[1] > high or low <= interval[0],
    "le": lambda low, high: lambda interval: interval[0] < low or interval[1] <= high,
    "sa": lambda low, high: lambda interval: interval[0] >= high,
    "eb": lambda low, high: lambda interval: interval[1] <= low,
    "ap": lambda low, high: lambda interval: interval[0] < high and low < interval[1],
}
