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


def opened(table_id: bytes, until_ms: int, missing_counts: Sequence[Missing]) -> Answer:
    """Confirm a new secure table, and show how many values are missing from its columns."""
    json_value = {
        "table": table_id.hex(),
        "until_ms": until_ms,
        "missing": msgspec.to_builtins(missing_counts),
    }
    return Answer(
        json_value,
        Group(
            f"table {table_id.hex()} is open until {when(until_ms)}", *_missing_value_tables(missing_counts)
        ),
    )


def listing(aggregations: Sequence[tuple[bytes, version_2.Aggregation]], time_ms: int) -> Answer:
    """Format one row per aggregation."""
    rows = [
        (
            aggregation_id.hex(),
            version_2.status_of(aggregation, time_ms),
            aggregation.until_ms,
            aggregation.asker.hex(),
        )
        for aggregation_id, aggregation in aggregations
    ]
    json_rows = [dict(zip(("aggregation", "status", "until_ms", "asker"), row, strict=True)) for row in rows]
    if not aggregations:
        return Answer(json_rows, "There are no aggregations.")
    display_rows = [
        (aggregation_id, status, when(until_ms), requester)
        for aggregation_id, status, until_ms, requester in rows
    ]
    return Answer(json_rows, table("Aggregations", ("aggregation", "status", "deadline", "by"), display_rows))


def report(aggregation_report: AggregationReport) -> Answer:
    """Format an aggregation's request, progress and result. Raises `questions.no_result` if it has failed."""
    if explanation := aggregation_report.explanation():
        raise NO_RESULT(explanation)
    model = aggregation_report.formula.definition if aggregation_report.formula else None
    sites = [
        {
            "owner": participant.owner.hex(),
            "table": participant.table.hex(),
            "joined": participant.key is not None,
            "rounds": participant.rounds,
        }
        for participant in aggregation_report.about.participants
    ]
    json_value = {
        "aggregation": aggregation_report.id.hex(),
        "status": aggregation_report.status,
        "document": aggregation_report.about.document.hex(),
        "model": msgspec.to_builtins(model),
        "sites": sites,
        "waiting_for": [institution.hex() for institution in aggregation_report.awaited],
        **msgspec.to_builtins(aggregation_report.findings or Findings()),
    }
    request_text = (
        f"A {model.model} model of {model.outcome} on {', '.join(model.terms) or 'no terms'}"
        if model
        else "Counts"
    )
    output_parts: list[Any] = [Text(f"{request_text}, over {len(sites)} institutions.")]
    if aggregation_report.findings is None:
        step = (
            "join"
            if aggregation_report.status == "joining"
            else f"finish round {version_2.round_of(aggregation_report.about)}"
        )
        output_parts.append(
            table(
                f"Yet to {step}",
                ("institution",),
                [(institution.hex(),) for institution in aggregation_report.awaited],
            )
        )
    else:
        output_parts += [
            _findings_table(aggregation_report.findings),
            *_missing_value_tables(aggregation_report.findings.missing),
        ]
    return Answer(json_value, Group(*output_parts))


def _findings_table(findings: Findings) -> Any:
    if findings.counts:
        counts = [
            (group_count.question, group_count.group, _count(group_count.count))
            for group_count in findings.counts
        ]
        return table("Counts", ("question", "who", "count"), counts)
    rows = [
        (
            coefficient.term,
            f"{coefficient.estimate:.6g}",
            f"{coefficient.standard_error:.4g}",
            f"{coefficient.low:.4g} to {coefficient.high:.4g}",
        )
        for coefficient in findings.coefficients
    ]
    title = f"{findings.persons} patients, deviance {findings.deviance:.6g}"
    return table(title, ("term", "coefficient", "standard error", "95% interval"), rows)


def _missing_value_tables(missing_counts: Sequence[Missing]) -> list[Any]:
    rows = [
        (column_counts.column, _count(column_counts.absent), _count(column_counts.out_of_range))
        for column_counts in missing_counts
        if (column_counts.absent, column_counts.out_of_range) != (0, 0)
    ]
    return [table("Missing values", ("column", "absent", "out of range"), rows)] if rows else []


def _count(count: int | None) -> object:
    return "withheld" if count is None else count
