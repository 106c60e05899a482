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
    duration_option,
    option,
    options,
    reported,
    signed,
    variant,
    wall_ms,
)
from consilium.applications.devices.cli import plot_selection, plots
from consilium.applications.devices.cli.context import BookOption, log_read, open_database, zone_named
from consilium.applications.devices.cli.past_times import HELP as past_times, PastTime, past
from consilium.applications.devices.cli.plot_descriptions import Plot, Target, describe_plot
from consilium.applications.devices.database import assignments, days
from consilium.applications.devices.database.days import ReadingFlag, StoredReading
from consilium.applications.devices.formats.readers import read
from consilium.applications.devices.model.readings import Reading
from consilium.applications.devices.model.timestamps import HOUR_MS, AssumedZone, day_of, to_checked_ms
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
DaysOption = Annotated[int | None, duration_option("--days", "The period to show.", "days", min=1, max=3_660)]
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
    image_format, target_range = _image_format(out), _target(target)
    async with open_database(session, chosen, book) as opened_db:
        now_ms, zone = session.clock_ms, opened_db.zone
        first_ms, end_ms = _bounds(now_ms if since is None else since.ms(now_ms, zone), days_ or 1, zone)
        until_ms = min(end_ms, max(now_ms, first_ms + 1))  # do not show the future as a gap

        def load_readings(transaction: Any) -> tuple[list[StoredReading], list[days.Gap]]:
            patient_readings = days.readings(
                transaction, assignments.person_of(transaction, patient), first_ms, until_ms
            )
            return patient_readings, days.gaps(transaction, patient_readings)

        stored_readings, reading_gaps = await opened_db.store.ask(load_readings)
    await log_read(session, chosen, book, [patient])
    plots_by_name = dict(
        plot_selection.plots(stored_readings, reading_gaps, first_ms, until_ms, zone, target_range)
    )
    return _write_plot(plots_by_name, what, out, partial(plots.draw, form=image_format, dark=dark))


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
    image_format, target_range, time_zone = (
        _image_format(out),
        _target(target),
        zone_named(zone or local_time_zone()),
    )
    assumed_zone = AssumedZone(time_zone)
    file_readings = _to_stored_readings(
        read(read_given(file, FILE_BYTES_MAX), assumed_zone, file_name=file.name).readings
    )
    if assumed_zone.was_used:
        strict.note(f"Times without a zone were read in {time_zone}.")
    if not file_readings:
        raise Refused("cli.bad_value", f"{file}: no reading in it has a time")
    since_ms = None if since is None else since.moment_ms(wall_ms(), time_zone)
    first_ms, until_ms = _span(file_readings, since_ms, days_, time_zone)
    file_readings = [reading for reading in file_readings if first_ms <= reading.moment_ms < until_ms]
    plots_by_name = dict(plot_selection.plots(file_readings, (), first_ms, until_ms, time_zone, target_range))
    return _write_plot(plots_by_name, what, out, partial(plots.draw, form=image_format, dark=dark))


# --- internal ---------------------------------------------------------------------------------------------------------


def _write_plot(
    plots_by_name: Mapping[str, Plot], measurement: str, path: Path, draw: Callable[[Plot], bytes]
) -> Answer:
    """Write the selected plot to a file and return its text description."""
    if not plots_by_name:
        raise Refused("cli.bad_value", "there are no readings in this period")
    if measurement and measurement not in plots_by_name:
        raise Refused("cli.bad_value", f"--what {measurement[:40]}: choose one of {', '.join(plots_by_name)}")
    name = measurement or max(
        plots_by_name,
        key=lambda plot_name: max(series.readings for series in plots_by_name[plot_name].series),
    )
    write_new(path, draw(plots_by_name[name]))
    description = describe_plot(plots_by_name[name])
    other_names = [plot_name for plot_name in plots_by_name if plot_name != name]
    hint = f" There is also {', '.join(other_names)}: see --what." if other_names else ""
    return Answer(
        {"file": str(path), "what": name, "others": other_names, "words": description},
        f"{path}: {description}{hint}",
    )


def _image_format(path: Path) -> Literal["png", "svg"]:
    formats_by_suffix: dict[str, Literal["png", "svg"]] = {".png": "png", ".svg": "svg"}
    if path.suffix.lower() not in formats_by_suffix:
        raise Refused("cli.bad_value", f"--out {path}: the file name must end in .png or .svg")
    return formats_by_suffix[path.suffix.lower()]


def _target(text: str) -> Target | None:
    if not text:
        return None
    match = _TARGET.fullmatch(text)
    if match is None or Decimal(match[1]) >= Decimal(match[2]):
        raise Refused(
            "cli.bad_value", f"--target {text[:40]!r}: give a low and a high number, such as 70-180"
        )
    return Decimal(match[1]), Decimal(match[2])


def _bounds(since_ms: int, day_count: int, zone: ZoneInfo) -> tuple[int, int]:
    """Return the start and end of `day_count` whole days, beginning with the day of `since_ms`."""
    first_midnight = datetime.combine(day_of(since_ms, zone), time())
    return to_checked_ms(first_midnight, zone), to_checked_ms(
        first_midnight + timedelta(days=day_count), zone
    )


def _span(
    readings: Sequence[StoredReading], since_ms: int | None, day_count: int | None, zone: ZoneInfo
) -> tuple[int, int]:
    """Return the period to plot: whole days, or the exact span of a short continuous recording."""
    first_ms = min(reading.moment_ms for reading in readings)
    last_ms = max(reading.moment_ms for reading in readings)
    if since_ms is day_count is None and 0 < last_ms - first_ms < HOURS_ALONE_MS:
        return first_ms, last_ms + 1
    start_ms = first_ms if since_ms is None else since_ms
    return _bounds(
        start_ms, day_count or max(1, (day_of(last_ms, zone) - day_of(start_ms, zone)).days + 1), zone
    )


def _to_stored_readings(readings: Sequence[Reading]) -> list[StoredReading]:
    """Convert a file's readings to the database's form, skipping those without a time."""
    timed_readings = [(reading.moment_ms, reading) for reading in readings]
    return [
        StoredReading(0, 0, number, time_ms, ReadingFlag(0), 0, 1, reading)
        for number, (time_ms, reading) in enumerate(timed_readings)
        if time_ms is not None
    ]
