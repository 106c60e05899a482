"""Text and JSON output of the commands for secure aggregation."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec
from rich.console import Group
from rich.text import Text

from consilium.appkit import Answer, table, when
from consilium.applications.questions.client.secure.reports import AggregationReport, Findings
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.errors import NO_RESULT
from consilium.applications.questions.model.secure.values import Missing


def opened(identifier: bytes, until_ms: int, missing: Sequence[Missing]) -> Answer:
    """Confirm a new secure table, and show its own missing values."""
    value = {"table": identifier.hex(), "until_ms": until_ms, "missing": msgspec.to_builtins(missing)}
    return Answer(
        value, Group(f"table {identifier.hex()} is open until {when(until_ms)}", *_missing(missing))
    )


def listing(found: Sequence[tuple[bytes, version_2.Aggregation]], time_ms: int) -> Answer:
    """Format one row per aggregation."""
    rows = [
        (one.hex(), version_2.status_of(about, time_ms), about.until_ms, about.asker.hex())
        for one, about in found
    ]
    value = [dict(zip(("aggregation", "status", "until_ms", "asker"), row, strict=True)) for row in rows]
    if not found:
        return Answer(value, "There are no aggregations.")
    shown = [(one, status, when(until_ms), asker) for one, status, until_ms, asker in rows]
    return Answer(value, table("Aggregations", ("aggregation", "status", "deadline", "by"), shown))


def report(found: AggregationReport) -> Answer:
    """Format an aggregation's request, progress and result. Raises `questions.no_result` if it has failed."""
    if explanation := found.explanation():
        raise NO_RESULT(explanation)
    model = found.formula.definition if found.formula else None
    sites = [
        {
            "owner": one.owner.hex(),
            "table": one.table.hex(),
            "joined": one.key is not None,
            "rounds": one.rounds,
        }
        for one in found.about.participants
    ]
    value = {
        "aggregation": found.id.hex(),
        "status": found.status,
        "document": found.about.document.hex(),
        "model": msgspec.to_builtins(model),
        "sites": sites,
        "waiting_for": [one.hex() for one in found.awaited],
        **msgspec.to_builtins(found.findings or Findings()),
    }
    request = (
        f"A {model.model} model of {model.outcome} on {', '.join(model.terms) or 'no terms'}"
        if model
        else "Counts"
    )
    shown: list[Any] = [Text(f"{request}, over {len(sites)} institutions.")]
    if found.findings is None:
        step = "join" if found.status == "joining" else f"finish round {version_2.round_of(found.about)}"
        shown.append(table(f"Yet to {step}", ("institution",), [(one.hex(),) for one in found.awaited]))
    else:
        shown += [_findings(found.findings), *_missing(found.findings.missing)]
    return Answer(value, Group(*shown))


def _findings(found: Findings) -> Any:
    if found.counts:
        counts = [(one.question, one.group, _count(one.count)) for one in found.counts]
        return table("Counts", ("question", "who", "count"), counts)
    rows = [
        (one.term, f"{one.estimate:.6g}", f"{one.standard_error:.4g}", f"{one.low:.4g} to {one.high:.4g}")
        for one in found.coefficients
    ]
    title = f"{found.persons} patients, deviance {found.deviance:.6g}"
    return table(title, ("term", "coefficient", "standard error", "95% interval"), rows)


def _missing(missing: Sequence[Missing]) -> list[Any]:
    rows = [
        (one.column, _count(one.absent), _count(one.out_of_range))
        for one in missing
        if (one.absent, one.out_of_range) != (0, 0)
    ]
    return [table("Missing values", ("column", "absent", "out of range"), rows)] if rows else []


def _count(count: int | None) -> object:
    return "withheld" if count is None else count
