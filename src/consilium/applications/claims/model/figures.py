"""A payer's yearly prior authorisation metrics: approval rates, turnaround times and missed deadlines.

    report = await figures(session, payer, 2026)         # any member can compute them
    raw = to_csv(report)                                 # or `to_json`
    await differing(session, raw)                       # how a published file differs from the ledger

Payers in the United States publish these by the end of March. They are computed only from ledger events, which
record when each request was made and decided. A file names its blocks, and those blocks yield the same file on
every node.

A request belongs to the year (UTC) in which it was submitted, with all later outcomes in those blocks. The
requested service is encrypted, so requests for drugs are included although the rule excludes them.

Source: 42 CFR 422.122(c), as published in 89 FR 8976.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from statistics import median
from typing import Any, Final, Literal, NamedTuple

import msgspec
from msgspec.structs import asdict, astuple

from consilium.applications.claims.contract import ANSWER_MS, CHANGED, HOUR_MS, Changed
from consilium.applications.claims.errors import BAD_FIGURES, YEAR_UNKNOWN
from consilium.client import Cursor, Session, did_of_identity, events_of, first_position, parse_subject
from consilium.formats import csv_reader, csv_writer, refuse_repeated, text_files
from consilium.ledger.api import EVENT_BYTES_MAX, Event, Refused, codec

FILE_BYTES_MAX: Final = 64 * 1024
YEARS: Final = range(1970, 10_000)

Kind = Literal["standard", "urgent"]


@dataclass(slots=True)
class Request:
    """The history of one prior authorisation request.

    `final_status` is the first status that closed it, or None if it is still open. `won` means that an appeal
    overturned a denial.
    """

    kind: Kind
    sent_ms: int
    final_status: str | None = None
    ended_ms: int = 0
    extended: bool = False
    won: bool = False

    @property
    def is_decided(self) -> bool:
        """Whether the payer approved or denied the request."""
        return self.final_status in ("denied", "granted")

    def is_over(self, time_ms: int) -> bool:
        """Return whether the payer's deadline had passed at `time_ms`."""
        return time_ms >= self.sent_ms + ANSWER_MS[self.kind]


class Figure(NamedTuple):
    """A metric that counts the requests for which `holds` is true. `rules` cites the paragraphs that require it."""

    name: str
    holds: Callable[[Request, int], bool]
    rules: Mapping[str, str] = {}


FIGURES: Final = (
    Figure(
        "approved",
        lambda request, _: request.final_status == "granted",
        {"standard": "(c)(2)", "urgent": "(c)(6)"},
    ),
    Figure(
        "denied",
        lambda request, _: request.final_status == "denied",
        {"standard": "(c)(3)", "urgent": "(c)(7)"},
    ),
    Figure("denied, and approved after an appeal", lambda request, _: request.won, {"standard": "(c)(4)"}),
    Figure(
        "approved after the payer took more time",
        lambda request, _: request.extended and request.final_status == "granted",
        {"all": "(c)(5)"},
    ),
    Figure(
        "denied after the payer took more time",
        lambda request, _: request.extended and request.final_status == "denied",
    ),
    Figure(
        "answered when the time was over",
        lambda request, _: request.is_decided and request.is_over(request.ended_ms),
    ),
    Figure(
        "not answered, and the time is over",
        lambda request, now_ms: request.final_status is None and request.is_over(now_ms),
    ),
    Figure(
        "not answered yet",
        lambda request, now_ms: request.final_status is None and not request.is_over(now_ms),
    ),
    Figure("could not be processed", lambda request, _: request.final_status == "failed"),
    Figure("taken back before an answer", lambda request, _: request.final_status in ("replaced", "voided")),
)
"""All prior authorisation metrics, under the names that published files use.

Every request counts in exactly one of the first two and the last four metrics.
"""
TIMES: Final = {"standard": "(c)(8)", "urgent": "(c)(9)"}


class Row(msgspec.Struct, frozen=True):
    """One reported metric: `count` out of `of` requests.

    For a turnaround time, `hours` is taken over `count` decisions.
    """

    requests: str
    figure: str
    count: int
    of: int
    percent: Decimal | None
    hours: Decimal | None
    rule: str


class Figures(NamedTuple):
    """A payer's metrics from the first block of a year up to block `last`, whose time is `until_ms`."""

    network: str
    chain_id: bytes
    payer: bytes
    year: int
    first: int
    last: int
    until_ms: int
    rows: tuple[Row, ...]


async def figures(session: Session, payer: bytes, year: int, last: int | None = None) -> Figures:
    """Compute a payer's metrics for a year from the blocks up to `last`, by default the latest.

    Raises Refused `claims.year_unknown` if the node lacks some of the blocks, and `identity.unknown`.
    """
    await session.identity_of(payer)
    begins_ms, ends_ms = (
        round(datetime(boundary_year, 1, 1, tzinfo=UTC).timestamp() * 1000)
        for boundary_year in (year, year + 1)
    )
    status = await session.rpc.status()
    newest_height = int(status["height"])
    last = newest_height if last is None else last
    if last > newest_height:
        raise YEAR_UNKNOWN(f"the figures go up to block {last}, and this node has {newest_height}")
    until_ms = await _time_ms(session, last)
    if until_ms < begins_ms:
        raise YEAR_UNKNOWN(f"{year} has not begun on this network")
    base_height = max(0, (await first_position(session.rpc)).height - 1)
    if base_height and await _time_ms(session, base_height + 1) >= begins_ms:
        raise YEAR_UNKNOWN(
            f"this node's chain begins with block {base_height + 1}: use a node that has all of {year}"
        )
    first_height = await _first_block_at(session, begins_ms, base_height + 1 if base_height else 0, last)
    requests: dict[bytes, Request] = {}
    async for located_event in events_of(session.rpc, (CHANGED.name,), payer, Cursor(first_height, -1)):
        if located_event.cursor.height > last:
            break
        if located_event.event.subjects[-1] == payer:  # the payer may also be a provider
            apply_event(requests, located_event.event, ends_ms)
    rows = tuple(rows_of(requests.values(), until_ms))
    return Figures(session.genesis.network, session.chain_id, payer, year, first_height, last, until_ms, rows)


def apply_event(requests: dict[bytes, Request], event: Event, year_end_ms: int) -> None:
    """Apply a `claims.changed` event to the requests that were submitted before the end of the year."""
    change = codec.decode(event.data, Changed, EVENT_BYTES_MAX)
    if change.use == "claim":
        return
    if change.state == "open":
        if event.time_ms < year_end_ms:
            requests[change.claim] = Request(change.use, event.time_ms)
        return
    request = requests.get(change.claim)
    if request is None:
        return
    if request.final_status is None and change.state == "pended":
        request.extended = True
    elif request.final_status is None:
        request.final_status, request.ended_ms = change.state, event.time_ms
    elif request.final_status == "denied" and change.state == "granted":
        request.won = True


def rows_of(requests: Iterable[Request], until_ms: int) -> Iterable[Row]:
    """Yield every metric for standard requests, urgent requests and both together."""
    all_requests = list(requests)
    for request_kind in ("standard", "urgent", "all"):
        selected_requests = [request for request in all_requests if request_kind in (request.kind, "all")]
        for figure in FIGURES:
            count = sum(figure.holds(request, until_ms) for request in selected_requests)
            percent = round(Decimal(100 * count) / len(selected_requests), 1) if selected_requests else None
            yield Row(
                request_kind,
                figure.name,
                count,
                len(selected_requests),
                percent,
                None,
                figure.rules.get(request_kind, ""),
            )
        if request_kind == "all":
            return
        turnarounds_ms = [
            request.ended_ms - request.sent_ms for request in selected_requests if request.is_decided
        ]
        for figure_name, time_ms in (
            (
                "average time to an answer",
                Decimal(sum(turnarounds_ms)) / len(turnarounds_ms) if turnarounds_ms else None,
            ),
            ("median time to an answer", median(map(Decimal, turnarounds_ms)) if turnarounds_ms else None),
        ):
            hours = None if time_ms is None else round(time_ms / HOUR_MS, 2)
            yield Row(
                request_kind,
                figure_name,
                len(turnarounds_ms),
                len(selected_requests),
                None,
                hours,
                TIMES[request_kind],
            )


# --- files ------------------------------------------------------------------------------------------------------------


def provenance_fields(metrics: Figures) -> dict[str, Any]:
    """Return the provenance fields of a metrics file.

    Ids have a prefix so that spreadsheets do not read them as numbers.
    """
    return {
        "payer": did_of_identity(metrics.chain_id, metrics.payer),
        "year": metrics.year,
        "network": f"network {metrics.network}",
        "first_block": metrics.first,
        "last_block": metrics.last,
        "until": datetime.fromtimestamp(metrics.until_ms / 1000, UTC).isoformat(timespec="seconds"),
    }


def to_csv(metrics: Figures) -> bytes:
    """Return the metrics as CSV (RFC 4180, UTF-8), with the provenance on each row. No cell is a formula."""
    provenance = provenance_fields(metrics)
    rows = ((*astuple(row), *provenance.values()) for row in metrics.rows)
    return csv_writer.write([(*Row.__struct_fields__, *provenance), *rows])


def to_json(metrics: Figures) -> bytes:
    """Return the metrics as a JSON object with the provenance fields and a `figures` list."""
    rows = [
        {
            name: _json_value(field_value)
            for name, field_value in asdict(row).items()
            if field_value is not None
        }
        for row in metrics.rows
    ]
    return json.dumps({**provenance_fields(metrics), "figures": rows}, indent=1).encode() + b"\n"


async def differing(session: Session, raw: bytes) -> list[str]:
    """Compare a published file with the blocks that it names, and describe each difference.

    Raises Refused `claims.bad_figures`, `did.*`, and the errors of `figures`.
    """
    provenance, published_rows = _read(raw)
    try:
        payer, year, last_height = provenance["payer"], int(provenance["year"]), int(provenance["last_block"])
    except (KeyError, ValueError) as error:
        raise BAD_FIGURES(f"the file's payer, year or last block is missing or invalid: {error}") from None
    payer_id = parse_subject(payer, session.chain_id)
    if not isinstance(payer_id, bytes) or year not in YEARS or last_height < 0:
        raise BAD_FIGURES(f"{payer}, {year}, block {last_height}")
    metrics = await figures(session, payer_id, year, last_height)
    expected_rows = {(row.requests, row.figure): _texts(asdict(row)) for row in metrics.rows}
    differences = [
        f"{name} is {provenance.get(name, 'missing')}, and should be {value}"
        for name, value in _texts(provenance_fields(metrics)).items()
        if provenance.get(name) != value
    ]
    for row_key in dict.fromkeys((*expected_rows, *published_rows)):
        expected_row, published_row = expected_rows.get(row_key), published_rows.get(row_key)
        if expected_row is None or published_row is None:
            differences.append(
                f"{', '.join(row_key)}: {'unknown figure' if expected_row is None else 'missing'}"
            )
            continue
        differences += [
            f"{', '.join(row_key)}: {name} is {published_row.get(name) or 'missing'}, and should be {value or 'empty'}"
            for name, value in expected_row.items()
            if not _cells_equal(published_row.get(name, ""), value)
        ]
    return differences


# --- internals --------------------------------------------------------------------------------------------------------


async def _time_ms(session: Session, height: int) -> int:
    return (await session.rpc.block(height)).block.header.time_ms


async def _first_block_at(session: Session, time_ms: int, low: int, high: int) -> int:
    """Return the first block at or after `time_ms`, which must lie between the two heights."""
    while low < high:
        middle = (low + high) // 2
        if await _time_ms(session, middle) < time_ms:
            low = middle + 1
        else:
            high = middle
    return low


def _json_value(value: object) -> object:
    return float(value) if isinstance(value, Decimal) else value


def _texts(values: Mapping[str, object]) -> dict[str, str]:
    return {name: "" if value is None else str(value) for name, value in values.items()}


def _cells_equal(published_cell: str, expected_cell: str) -> bool:
    """Compare two cells as text or as numbers, because spreadsheets write 50 for 50.0."""
    try:
        return published_cell == expected_cell or Decimal(published_cell) == Decimal(expected_cell)
    except ArithmeticError:
        return False


def _read(raw: bytes) -> tuple[dict[str, str], dict[tuple[str, str], dict[str, str]]]:
    """Parse a metrics file into its provenance fields and its rows."""
    try:
        text = text_files.decode(raw)
        if text.lstrip().startswith("{"):
            refuse_repeated(text.encode(), "the file")
            document = json.loads(text)
            rows: Sequence[Mapping[str, object]] = document.pop("figures")
            provenance = _texts(document)
        else:
            rows = [record for _, record in csv_reader.read_table(raw, ["figure"]).records()]
            provenance = _texts(rows[0])
        return provenance, {(str(row["requests"]), str(row["figure"])): _texts(row) for row in rows}
    except (AttributeError, LookupError, RecursionError, Refused, TypeError, ValueError) as error:
        raise BAD_FIGURES(str(error)) from None
