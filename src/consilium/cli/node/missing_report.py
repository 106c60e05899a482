"""Format the output of `consilium backup missing`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from rich.console import Group, RenderableType
from rich.text import Text

from consilium.appkit.cli.output import Answer, ExitStatus, table
from consilium.appkit.cli.timestamps import when

NOTHING_MISSING: Final = (
    "The node has the envelope and the key share of every record that it should hold, and no application has "
    "reported lost work."
)
RECORD_ADVICE: Final = (
    "The node fetches a record that has other holders. For the others, run `consilium records import` on their files, "
    "or ask their senders to repeat the HL7 messages and FHIR requests since the backup, with a new Idempotency-Key "
    "if they use one. Only the lost records are recorded again."
)


def missing_answer(missing_report: dict[str, Any]) -> Answer:
    """Return the command's answer. The report of a node that runs an earlier release has no `losses`."""
    parts = [*_record_parts(missing_report), *_loss_parts(missing_report)]
    if not parts:
        return Answer(missing_report, NOTHING_MISSING)
    return Answer(missing_report, Group(*parts), ExitStatus.REFUSED)


def _record_parts(missing_report: dict[str, Any]) -> Iterator[RenderableType]:
    rows = [
        (
            record["patient"],
            record["record"],
            when(record["time_ms"]),
            ", ".join(record["lacks"]),
            record["other_holders"],
        )
        for record in missing_report["missing"]
    ]
    if rows:
        columns = ("patient", "record", "recorded", "missing", "other holders")
        yield table(f"Missing records ({len(rows)} of {missing_report['total']})", columns, rows)
        yield Text(RECORD_ADVICE)


def _loss_parts(missing_report: dict[str, Any]) -> Iterator[RenderableType]:
    losses = missing_report.get("losses", ())
    if not losses:
        return
    rows = [(loss["kind"], loss["id"], when(loss["time_ms"]), loss["details"]) for loss in losses]
    yield table(
        f"Lost work ({len(rows)} of {missing_report['losses_total']})",
        ("what", "id", "time", "details"),
        rows,
    )
    for kind, advice in dict.fromkeys((loss["kind"], loss["advice"]) for loss in losses):
        yield Text(f"For each {kind}: {advice}")
    yield Text("When staff have dealt with the rest, repeat this command with --dismiss.")
