"""`consilium devices plot` and `plot-file`: plot and describe the readings of a patient or a file."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, time, timedelta
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final, Literal
from zoneinfo import ZoneInfo

from consilium.appkit import (
    Answer,
    Node,
    anybody,
    argument,
    option,
    options,
    reported,
    signed,
    variant,
    wall_ms,
)
from consilium.applications.devices.cli import plot_selection, plots
from consilium.applications.devices.cli.context import BookOption, opened, zone_named
from consilium.applications.devices.cli.past_times import HELP as past_times, PastTime, past
from consilium.applications.devices.cli.plot_descriptions import Plot, Target, describe_plot
from consilium.applications.devices.database import assignments, days
from consilium.applications.devices.database.days import ReadingFlag, StoredReading
from consilium.applications.devices.formats.readers import read
from consilium.applications.devices.model.readings import Reading
from consilium.applications.devices.model.timestamps import HOUR_MS, AssumedZone, at, day_of
from consilium.applications.devices.workflows.zones import local_time_zone
from consilium.client import Session, read_given, write_new
from consilium.formats import strict
from consilium.ledger.api import Refused

FILE_BYTES_MAX: Final = 32 * 1024 * 1024
HOURS_ALONE_MS: Final = 6 * HOUR_MS
"""Readings that span less than this are plotted without the rest of their day."""

_TARGET: Final = re.compile(r"([0-9]{1,4}(?:\.[0-9])?) ?- ?([0-9]{1,4}(?:\.[0-9])?)")

OutOption = Annotated[Path, variant(options.OutFile, "The image file: .png, or .svg for a web page.")]
WhatOption = Annotated[
    str,
    option(
        "--what WHAT",
        "The measurement to plot, such as glucose, pressure or pulse.",
        show_default="the most frequent measurement",
    ),
]
SinceOption = Annotated[PastTime | None, option("--since TIME", f"The start time: {past_times}", parser=past)]
DaysOption = Annotated[int | None, option("--days DAYS", "How many days.", min=1, max=3_660)]
TargetOption = Annotated[
    str,
    option(
        "--target LOW-HIGH",
        "The target range.",
        show_default="70-180 mg/dL for glucose",
    ),
]
DarkOption = Annotated[bool, option("--dark", "Use colours for a dark background.")]


@signed(by=anybody)
async def plot(
    session: Session,
    chosen: Node,
    patient: options.Patient,
    out: OutOption,
    what: WhatOption = "",
    since: SinceOption = None,
    days_: DaysOption = None,
    target: TargetOption = "",
    dark: DarkOption = False,
    *,
    book: BookOption = None,
) -> Answer:
    """Plot a patient's readings, marking gaps and late or corrected readings. Defaults to today."""
    form, wanted = _form(out), _target(target)
    async with opened(session, chosen, book) as known:
        now_ms, zone = session.clock_ms, known.zone
        first_ms, end_ms = _bounds(now_ms if since is None else since.ms(now_ms, zone), days_ or 1, zone)
        until_ms = min(end_ms, max(now_ms, first_ms + 1))  # do not show the future as a gap

        def look(file: Any) -> tuple[list[StoredReading], list[days.Gap]]:
            found = days.readings(file, assignments.person_of(file, patient), first_ms, until_ms)
            return found, days.gaps(file, found)

        kept, missing = await known.book.ask(look)
    drawn = dict(plot_selection.plots(kept, missing, first_ms, until_ms, zone, wanted))
    return _write_plot(drawn, what, out, partial(plots.draw, form=form, dark=dark))


@reported
def plot_file(
    file: Annotated[Path, argument("FILE", "Readings: FHIR R4, Open mHealth, or a table.")],
    out: OutOption,
    what: WhatOption = "",
    since: SinceOption = None,
    days_: DaysOption = None,
    target: TargetOption = "",
    zone: Annotated[
        str,
        option(
            "--zone ZONE", "The patient's time zone, such as Europe/Berlin.", show_default="this computer's"
        ),
    ] = "",
    dark: DarkOption = False,
) -> Answer:
    """Plot the readings in a file and mark the gaps. Needs no node, and defaults to the whole file."""
    form, wanted, place = _form(out), _target(target), zone_named(zone or local_time_zone())
    assumed = AssumedZone(place)
    kept = _as_kept(read(read_given(file, FILE_BYTES_MAX), assumed, file_name=file.name).readings)
    if assumed.was_used:
        strict.note(f"Times without a zone were read in {place}.")
    if not kept:
        raise Refused("cli.bad_value", f"{file}: no reading in it has a time")
    since_ms = None if since is None else since.moment_ms(wall_ms(), place)
    first_ms, until_ms = _span(kept, since_ms, days_, place)
    kept = [one for one in kept if first_ms <= one.moment_ms < until_ms]
    drawn = dict(plot_selection.plots(kept, (), first_ms, until_ms, place, wanted))
    return _write_plot(drawn, what, out, partial(plots.draw, form=form, dark=dark))


# --- internal ---------------------------------------------------------------------------------------------------------


def _write_plot(drawn: Mapping[str, Plot], what: str, out: Path, draw: Callable[[Plot], bytes]) -> Answer:
    """Write the selected plot to a file and return its text description."""
    if not drawn:
        raise Refused("cli.bad_value", "there are no readings in this period")
    if what and what not in drawn:
        raise Refused("cli.bad_value", f"--what {what[:40]}: choose one of {', '.join(drawn)}")
    name = what or max(drawn, key=lambda one: max(series.readings for series in drawn[one].series))
    write_new(out, draw(drawn[name]))
    said = describe_plot(drawn[name])
    others = [one for one in drawn if one != name]
    more = f" There is also {', '.join(others)}: see --what." if others else ""
    return Answer({"file": str(out), "what": name, "others": others, "words": said}, f"{out}: {said}{more}")


def _form(out: Path) -> Literal["png", "svg"]:
    found: dict[str, Literal["png", "svg"]] = {".png": "png", ".svg": "svg"}
    if out.suffix.lower() not in found:
        raise Refused("cli.bad_value", f"--out {out}: end it with .png or .svg")
    return found[out.suffix.lower()]


def _target(text: str) -> Target | None:
    if not text:
        return None
    found = _TARGET.fullmatch(text)
    if found is None or Decimal(found[1]) >= Decimal(found[2]):
        raise Refused(
            "cli.bad_value", f"--target {text[:40]!r}: give a low and a high number, such as 70-180"
        )
    return Decimal(found[1]), Decimal(found[2])


def _bounds(since_ms: int, count: int, zone: ZoneInfo) -> tuple[int, int]:
    """Return the start and end of `count` whole days, beginning with the day of `since_ms`."""
    first = datetime.combine(day_of(since_ms, zone), time())
    return at(first, zone), at(first + timedelta(days=count), zone)


def _span(
    kept: Sequence[StoredReading], since_ms: int | None, count: int | None, zone: ZoneInfo
) -> tuple[int, int]:
    """Return the period to plot: whole days, or the exact span of a short continuous recording."""
    first_ms = min(one.moment_ms for one in kept)
    last_ms = max(one.moment_ms for one in kept)
    if since_ms is count is None and 0 < last_ms - first_ms < HOURS_ALONE_MS:
        return first_ms, last_ms + 1
    start_ms = first_ms if since_ms is None else since_ms
    return _bounds(start_ms, count or max(1, (day_of(last_ms, zone) - day_of(start_ms, zone)).days + 1), zone)


def _as_kept(readings: Sequence[Reading]) -> list[StoredReading]:
    """Convert a file's readings to the database's form, skipping those without a time."""
    timed = [(one.moment_ms, one) for one in readings]
    return [
        StoredReading(0, 0, number, ms, ReadingFlag(0), 0, 1, one)
        for number, (ms, one) in enumerate(timed)
        if ms is not None
    ]
