"""Search the audit log with the parameters of IHE's Retrieve ATNA Audit Event transaction.

The time range, the patient and the user select rows by index. The endpoint's search engine applies every criterion to
those rows, a batch at a time.

Source: IHE ITI, Add RESTful ATNA (Query and Feed), ITI-81.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.gateway.protocols.audit.events import patient_in
from consilium.gateway.protocols.audit.log import AuditLog, LogRange, Position
from consilium.gateway.protocols.search import dates
from consilium.gateway.protocols.search.index import index_of
from consilium.gateway.protocols.search.matching import matching_positions
from consilium.gateway.protocols.search.predicates import split_prefix
from consilium.gateway.protocols.search.query import Chained, Query, ReverseChain, parse
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.ledger.errors import Refused

TYPE: Final = "AuditEvent"
BATCH_EVENTS: Final = 500
SCANNED_MAX: Final = 20_000
"""One request examines at most this many events. Its page can therefore be short and still have a next page."""
_IDENTIFIERS: Final = {
    f"{parameter}.identifier": f"{parameter}:identifier"
    for parameter in ("agent", "entity", "patient", "source")
}
"""Maps ITI-81's chained parameters, such as `agent.identifier`, to the `:identifier` modifier, because they match the
identifier in the reference itself.
"""
_LEDGER_ID: Final = re.compile(r"(?:.*\|)?([0-9a-f]{32})")


class LogPage(NamedTuple):
    """A page of matches, their count, and the position after which the search continues (None at the end)."""

    matches: list[Entry]
    total: int
    next_position: Position | None


def parse_log_query(parameters: Sequence[tuple[str, str]], base: str, now_ms: int) -> Query:
    """Parse a search of the log. Raises Refused `search.*`, also if the client prefers lenient handling."""
    query = parse(
        TYPE, [(_IDENTIFIERS.get(name, name), value) for name, value in parameters], base=base, now_ms=now_ms
    )
    if query.including or any(isinstance(criterion, Chained | ReverseChain) for criterion in query.criteria):
        raise Refused(
            "search.unsupported", "the audit log supports no _include, _revinclude, _has or other chain"
        )
    if [sort_key.parameter.name for sort_key in query.sort] not in ([], ["date"]):
        raise Refused("search.unsupported", "_sort: the audit log can be sorted only by date or -date")
    if all(name != "date" for name, _ in query.parameters):
        raise Refused(
            "search.bad_value", "date is required in a search of the audit log, such as date=ge2026-01-01"
        )
    if any(name == "patient:identifier" for name, _ in query.parameters) and not _ledger_ids(
        query, "patient:identifier"
    ):
        raise Refused(
            "search.bad_value", f"patient.identifier must be {IDENTITY_SYSTEM}|ID; $match finds the ID"
        )
    return query


def search_log(log: AuditLog, query: Query, after: Position | None) -> LogPage:
    """Return the page that follows a position, newest first unless the query says otherwise. This blocks.

    Raises:
        Refused: `search.over_limit` if a count needs more than SCANNED_MAX events, or `database.*`.
    """
    log_range, is_count = _range_of(query), query.summary == "count"
    matches: list[Entry] = []
    count = 0
    for _ in range(SCANNED_MAX // BATCH_EVENTS):
        events = log.read(log_range, after, BATCH_EVENTS)
        chart = OpenChart(b"", [entry_of(event, position.time_ms) for position, event in events.items()], 0)
        index = index_of(chart, TYPE)
        batch_matches = [
            index.entries[entry_index] for entry_index in matching_positions(chart, index, query.criteria)
        ]
        count += len(batch_matches)
        matches += [] if is_count else batch_matches
        if len(matches) > query.count:
            last_match = matches[query.count - 1]
            return LogPage(
                matches[: query.count], query.count, Position(last_match.recorded_ms, last_match.id)
            )
        if len(events) < BATCH_EVENTS:
            return LogPage(matches, count, None)
        after = next(reversed(events))
    if is_count:
        raise Refused(
            "search.over_limit", f"a count can cover {SCANNED_MAX} events; choose a shorter date range"
        )
    return LogPage(matches, count, after)


def entry_of(event: dict[str, Any], time_ms: int = 0) -> Entry:
    """Wrap a stored AuditEvent in a chart `Entry`, the type that the search engine and the authorization gate take."""
    return Entry(TYPE, event["id"], "1", event, b"", b"", b"", time_ms, patient=patient_in(event) or b"")


def _range_of(query: Query) -> LogRange:
    """Return a part of the log that contains every match."""
    start_us, end_us = dates.EARLIEST, dates.LATEST
    for prefix, date_text in (
        split_prefix(value) for name, value in query.parameters if name == "date" and "," not in value
    ):
        low_us, high_us = dates.span(date_text)
        if prefix in ("eq", "ge", "gt", "sa"):
            start_us = max(start_us, low_us)
        if prefix in ("eq", "le", "lt", "eb"):
            end_us = min(end_us, high_us)
    return LogRange(
        start_us // 1_000,
        end_us // 1_000 + 1,
        _ledger_ids(query, "patient:identifier"),
        _ledger_ids(query, "agent:identifier"),
        is_ascending=any(not sort_key.descending for sort_key in query.sort),
    )


def _ledger_ids(query: Query, parameter: str) -> list[bytes]:
    """Return the ids in a parameter's first occurrence, or an empty list if any value is not a ledger id."""
    values = next((value for name, value in query.parameters if name == parameter), "").split(",")
    id_matches = [match for identifier in values if (match := _LEDGER_ID.fullmatch(identifier))]
    return [bytes.fromhex(id_match[1]) for id_match in id_matches] if len(id_matches) == len(values) else []
