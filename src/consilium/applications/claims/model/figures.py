"""A payer's yearly prior authorisation metrics: approval rates, turnaround times and missed deadlines.

    found = await figures(session, payer, 2026)         # any member can compute them
    raw = to_csv(found)                                 # or `to_json`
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
from consilium.client import Cursor, Session, did_of_identity, events_of, parse_subject
from consilium.formats import csv_reader, csv_writer, refuse_repeated, text_files
from consilium.ledger.api import EVENT_BYTES_MAX, Event, Refused, codec

FILE_BYTES_MAX: Final = 64 * 1024
YEARS: Final = range(1970, 10_000)

Kind = Literal["standard", "urgent"]


@dataclass(slots=True)
class Request:
    """The history of one prior authorisation request.

    `ended` is the first status that closed it, or None if it is still open. `won` means that an appeal overturned a
    denial.
    """

    kind: Kind
    sent_ms: int
    ended: str | None = None
    ended_ms: int = 0
    extended: bool = False
    won: bool = False

    @property
    def is_decided(self) -> bool:
        """Whether the payer approved or denied the request."""
        return self.ended in ("denied", "granted")

    def is_over(self, time_ms: int) -> bool:
        """Return whether the payer's deadline had passed at `time_ms`."""
        return time_ms >= self.sent_ms + ANSWER_MS[self.kind]


class Figure(NamedTuple):
    """A metric that counts the requests for which `holds` is true. `rules` cites the paragraphs that require it."""

    name: str
    holds: Callable[[Request, int], bool]
    rules: Mapping[str, str] = {}


FIGURES: Final = (
    Figure("approved", lambda one, _: one.ended == "granted", {"standard": "(c)(2)", "urgent": "(c)(6)"}),
    Figure("denied", lambda one, _: one.ended == "denied", {"standard": "(c)(3)", "urgent": "(c)(7)"}),
    Figure("denied, and approved after an appeal", lambda one, _: one.won, {"standard": "(c)(4)"}),
    Figure(
        "approved after the payer took more time",
        lambda one, _: one.extended and one.ended == "granted",
        {"all": "(c)(5)"},
    ),
    Figure("denied after the payer took more time", lambda one, _: one.extended and one.ended == "denied"),
    Figure("answered when the time was over", lambda one, _: one.is_decided and one.is_over(one.ended_ms)),
    Figure("not answered, and the time is over", lambda one, now: one.ended is None and one.is_over(now)),
    Figure("not answered yet", lambda one, now: one.ended is None and not one.is_over(now)),
    Figure("could not be processed", lambda one, _: one.ended == "failed"),
    Figure("taken back before an answer", lambda one, _: one.ended in ("replaced", "voided")),
)
"""All metrics. The first two and the last four partition the requests. Published files contain these names."""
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
        round(datetime(one, 1, 1, tzinfo=UTC).timestamp() * 1000) for one in (year, year + 1)
    )
    status = await session.rpc.status()
    newest = int(status["height"])
    last = newest if last is None else last
    if last > newest:
        raise YEAR_UNKNOWN(f"the figures go up to block {last}, and this node has {newest}")
    until_ms = await _time_ms(session, last)
    if until_ms < begins_ms:
        raise YEAR_UNKNOWN(f"{year} has not begun on this network")
    base = int((status.get("sync") or {}).get("base_height", 0))
    if base and await _time_ms(session, base + 1) >= begins_ms:
        raise YEAR_UNKNOWN(
            f"this node's chain begins with block {base + 1}: use a node that has all of {year}"
        )
    first = await _first_from(session, begins_ms, base + 1 if base else 0, last)
    requests: dict[bytes, Request] = {}
    async for item in events_of(session.rpc, (CHANGED.name,), payer, Cursor(first, -1)):
        if item.cursor.height > last:
            break
        if item.event.subjects[-1] == payer:  # the payer may also be a provider
            note(requests, item.event, ends_ms)
    rows = tuple(rows_of(requests.values(), until_ms))
    return Figures(session.genesis.network, session.chain_id, payer, year, first, last, until_ms, rows)


def note(requests: dict[bytes, Request], event: Event, ends_ms: int) -> None:
    """Apply a `claims.changed` event to the requests that were submitted before the end of the year."""
    told = codec.decode(event.data, Changed, EVENT_BYTES_MAX)
    if told.use == "claim":
        return
    if told.state == "open":
        if event.time_ms < ends_ms:
            requests[told.claim] = Request(told.use, event.time_ms)
        return
    known = requests.get(told.claim)
    if known is None:
        return
    if known.ended is None and told.state == "pended":
        known.extended = True
    elif known.ended is None:
        known.ended, known.ended_ms = told.state, event.time_ms
    elif known.ended == "denied" and told.state == "granted":
        known.won = True


def rows_of(requests: Iterable[Request], until_ms: int) -> Iterable[Row]:
    """Yield every metric for standard requests, urgent requests and both together."""
    every = list(requests)
    for name in ("standard", "urgent", "all"):
        some = [one for one in every if name in (one.kind, "all")]
        for figure in FIGURES:
            count = sum(figure.holds(one, until_ms) for one in some)
            percent = round(Decimal(100 * count) / len(some), 1) if some else None
            yield Row(name, figure.name, count, len(some), percent, None, figure.rules.get(name, ""))
        if name == "all":
            return
        times = [one.ended_ms - one.sent_ms for one in some if one.is_decided]
        for called, time_ms in (
            ("average time to an answer", Decimal(sum(times)) / len(times) if times else None),
            ("median time to an answer", median(map(Decimal, times)) if times else None),
        ):
            hours = None if time_ms is None else round(time_ms / HOUR_MS, 2)
            yield Row(name, called, len(times), len(some), None, hours, TIMES[name])


# --- files ------------------------------------------------------------------------------------------------------------


def provenance_fields(found: Figures) -> dict[str, Any]:
    """Return the provenance fields of a metrics file.

    Ids have a prefix so that spreadsheets do not read them as numbers.
    """
    return {
        "payer": did_of_identity(found.chain_id, found.payer),
        "year": found.year,
        "network": f"network {found.network}",
        "first_block": found.first,
        "last_block": found.last,
        "until": datetime.fromtimestamp(found.until_ms / 1000, UTC).isoformat(timespec="seconds"),
    }


def to_csv(found: Figures) -> bytes:
    """Return the metrics as CSV (RFC 4180, UTF-8), with the provenance on each row. No cell is a formula."""
    about = provenance_fields(found)
    rows = ((*astuple(row), *about.values()) for row in found.rows)
    return csv_writer.write([(*Row.__struct_fields__, *about), *rows])


def to_json(found: Figures) -> bytes:
    """Return the metrics as a JSON object with the provenance fields and a `figures` list."""
    rows = [{name: _plain(one) for name, one in asdict(row).items() if one is not None} for row in found.rows]
    return json.dumps({**provenance_fields(found), "figures": rows}, indent=1).encode() + b"\n"


async def differing(session: Session, raw: bytes) -> list[str]:
    """Compare a published file with the blocks that it names, and describe each difference.

    Raises Refused `claims.bad_figures`, `did.*`, and the errors of `figures`.
    """
    about, published = _read(raw)
    try:
        payer, year, last = about["payer"], int(about["year"]), int(about["last_block"])
    except (KeyError, ValueError) as error:
        raise BAD_FIGURES(f"its payer, year or last block is missing or invalid: {error}") from None
    who = parse_subject(payer, session.chain_id)
    if not isinstance(who, bytes) or year not in YEARS or last < 0:
        raise BAD_FIGURES(f"{payer}, {year}, block {last}")
    found = await figures(session, who, year, last)
    right = {(row.requests, row.figure): _texts(asdict(row)) for row in found.rows}
    told = [
        f"{name} is {about.get(name, 'missing')}, and should be {value}"
        for name, value in _texts(provenance_fields(found)).items()
        if about.get(name) != value
    ]
    for place in dict.fromkeys((*right, *published)):
        wanted, given = right.get(place), published.get(place)
        if wanted is None or given is None:
            told.append(f"{', '.join(place)}: {'unknown figure' if wanted is None else 'missing'}")
            continue
        told += [
            f"{', '.join(place)}: {name} is {given.get(name) or 'missing'}, and should be {value or 'empty'}"
            for name, value in wanted.items()
            if not _same(given.get(name, ""), value)
        ]
    return told


# --- internals --------------------------------------------------------------------------------------------------------


async def _time_ms(session: Session, height: int) -> int:
    return (await session.rpc.block(height)).block.header.time_ms


async def _first_from(session: Session, time_ms: int, low: int, high: int) -> int:
    """Return the first block at or after `time_ms`, which must lie between the two heights."""
    while low < high:
        middle = (low + high) // 2
        if await _time_ms(session, middle) < time_ms:
            low = middle + 1
        else:
            high = middle
    return low


def _plain(value: object) -> object:
    return float(value) if isinstance(value, Decimal) else value


def _texts(values: Mapping[str, object]) -> dict[str, str]:
    return {name: "" if value is None else str(value) for name, value in values.items()}


def _same(one: str, other: str) -> bool:
    """Compare two cells as text or as numbers, because spreadsheets write 50 for 50.0."""
    try:
        return one == other or Decimal(one) == Decimal(other)
    except ArithmeticError:
        return False


def _read(raw: bytes) -> tuple[dict[str, str], dict[tuple[str, str], dict[str, str]]]:
    """Parse a metrics file into its provenance fields and its rows."""
    try:
        text = text_files.decode(raw)
        if text.lstrip().startswith("{"):
            refuse_repeated(text.encode(), "the file")
            said = json.loads(text)
            rows: Sequence[Mapping[str, object]] = said.pop("figures")
            about = _texts(said)
        else:
            rows = [record for _, record in csv_reader.read_table(raw, ["figure"]).records()]
            about = _texts(rows[0])
        return about, {(str(one["requests"]), str(one["figure"])): _texts(one) for one in rows}
    except (AttributeError, LookupError, RecursionError, Refused, TypeError, ValueError) as error:
        raise BAD_FIGURES(str(error)) from None
