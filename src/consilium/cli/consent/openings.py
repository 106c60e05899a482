"""The output of `consilium access list`."""

from __future__ import annotations

from typing import Any, Final

from consilium.appkit.cli import naming
from consilium.appkit.cli.output import Answer, Report, error_value, table
from consilium.appkit.cli.timestamps import when
from consilium.client.operations.charts.openings import Opening, OpeningList
from consilium.runtime.display_names import sanitise_name

COLUMNS: Final = ("time", "person", "role", "purpose", "records", "read", "refused")


def answer(opening_list: OpeningList, report: Report) -> Answer:
    """Return the openings as JSON and as a table, and report each institution whose reads are missing."""
    for institution, refusal in opening_list.errors.items():
        report.note(f"the reads at institution {institution.hex()} are missing: {refusal.words}")
    openings = opening_list.openings
    value = {
        "openings": [_value(opening) for opening in openings],
        "errors": {
            institution.hex(): error_value(refusal.code, refusal.detail)
            for institution, refusal in opening_list.errors.items()
        },
    }
    return Answer(value, table(f"{len(openings)} openings", COLUMNS, [_row(opening) for opening in openings]))


def _value(opening: Opening) -> dict[str, Any]:
    visits = [{"kind": care.kind, "start_ms": care.start_ms} for care in sorted(opening.care)]
    return {
        "start_ms": opening.start_ms,
        "end_ms": opening.end_ms,
        "reader": opening.reader.hex(),
        "reader_name": naming.current().called(opening.reader) or None,
        "institution": None if opening.institution is None else opening.institution.hex(),
        "roles": dict(opening.roles),
        "purpose": opening.purpose,
        "outcome": opening.outcome,
        "records": opening.records,
        "read": sorted(opening.read),
        "refused": sorted(opening.refused),
        "bases": sorted(opening.bases),
        "automated": opening.is_automated,
        "count": opening.count,
        **({"reasons": sorted(opening.reasons)} if opening.reasons else {}),
        **({"care": visits} if visits else {}),
    }


def _row(opening: Opening) -> tuple[object, ...]:
    visits = (f"{care.kind} of {when(care.start_ms)}" for care in sorted(opening.care))
    return (
        when(opening.start_ms),
        naming.current().name_and_id(opening.reader),
        ", ".join(opening.roles.values()),
        "; ".join((opening.purpose, *visits, *map(sanitise_name, sorted(opening.reasons)))),
        opening.records,
        ", ".join(sorted(opening.read)) + (f" ({opening.count} times)" if opening.count > 1 else ""),
        ", ".join(sorted(opening.refused)),
    )
