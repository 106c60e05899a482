"""Text and JSON output of the `consilium questions` commands."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from rich.console import Group

from consilium.appkit import Answer, table, when
from consilium.applications.questions.client import Counting
from consilium.applications.questions.client.queries import InquiryReport, Table
from consilium.applications.questions.client.secure.reports import SecureTable
from consilium.applications.questions.contract import NOISY, Inquiry
from consilium.applications.questions.contract.version_2 import SECURE
from consilium.applications.questions.formats import results
from consilium.applications.questions.formats.results import Bar, QuestionResult

STATUS_TEXTS: Final[Mapping[str, str]] = {
    "waiting": "has yet to commit",
    "committed": "has committed",
    "answered": "has answered",
    "departed": "DEPARTED: revealed an answer that does not match its commitment",
    "silent": "SILENT: did not commit in time",
    "unopened": "SILENT: did not reveal its answer in time",
}
"""The description of each status. Capitals mark an institution that broke the protocol."""


def tables(open_tables: Sequence[Table | SecureTable]) -> Answer:
    """Format one row per table, with its mode, columns and owner."""
    json_rows = [
        {
            "table": open_table.id.hex(),
            "title": open_table.design.title,
            "owner": open_table.about.owner.hex(),
            "way": open_table.about.way if isinstance(open_table, Table) else SECURE,
            "left": open_table.about.left if isinstance(open_table, Table) else 0,
            "until_ms": open_table.about.until_ms,
            "document": open_table.about.document.hex(),
            "columns": [column.name for column in open_table.design.columns],
            "questions": [
                results.describe(open_table.design, question) for question in open_table.design.questions
            ],
            "askers": [requester.hex() for requester in open_table.about.askers],
        }
        for open_table in open_tables
    ]
    rows = [
        (
            open_table.id.hex(),
            open_table.design.title,
            _mode(open_table),
            ", ".join(column.name for column in open_table.design.columns),
            open_table.about.owner.hex(),
        )
        for open_table in open_tables
    ]
    if not open_tables:
        return Answer(json_rows, "No tables are open for queries.")
    return Answer(json_rows, table("Tables", ("table", "about", "answers", "columns", "by"), rows))


def inquiries(inquiries_with_ids: Sequence[tuple[bytes, Inquiry]]) -> Answer:
    """Format one row per inquiry, with its commitments and deadlines."""
    json_rows = [
        {
            "inquiry": inquiry_id.hex(),
            "asker": inquiry_state.asker.hex(),
            "until_ms": inquiry_state.until_ms,
            "committed": inquiry_state.committed,
        }
        for inquiry_id, inquiry_state in inquiries_with_ids
    ]
    rows = [
        (
            inquiry_id.hex(),
            f"{inquiry_state.committed} of {len(inquiry_state.tables)}",
            when(inquiry_state.commit_until_ms),
            when(inquiry_state.until_ms),
            inquiry_state.asker.hex(),
        )
        for inquiry_id, inquiry_state in inquiries_with_ids
    ]
    if not inquiries_with_ids:
        return Answer(json_rows, "There are no inquiries.")
    return Answer(
        json_rows, table("Inquiries", ("inquiry", "committed", "commit until", "reveal until", "by"), rows)
    )


def inquiry(report: InquiryReport) -> Answer:
    """Format an inquiry's combined results and each institution's status."""
    sites = [
        {"table": site.table.id.hex(), "owner": site.table.about.owner.hex(), "standing": site.standing}
        for site in report.sites
    ]
    json_value = {
        "inquiry": report.id.hex(),
        "sites": sites,
        "answers": [_result_json(question_result) for question_result in report.told],
    }
    status_rows = [(site.table.about.owner.hex(), STATUS_TEXTS[site.standing]) for site in report.sites]
    output_parts: list[Any] = [table("Institutions", ("institution", ""), status_rows)]
    if any(site.standing == "answered" for site in report.sites):
        answer_rows = [
            row
            for number, question_result in enumerate(report.told, 1)
            for row in _rows(number, question_result)
        ]
        output_parts.insert(0, table("Answers", ("question", "", "answer", "institutions"), answer_rows))
        output_parts.insert(1, "A count omits the patients whose data does not answer its question.")
    return Answer(json_value, Group(*output_parts))


def counting(local_check: Counting) -> Answer:
    """Format the counts of a local check, with the reason for each withheld one."""
    cells = local_check.counted.cells
    question_numbers = [
        number for number, question in enumerate(local_check.design.questions, 1) for _ in question.cells
    ]
    labels = results.labels(local_check.design)
    json_value = {
        "persons": local_check.persons,
        "left_out": local_check.left_out,
        "counts": [
            {
                "question": number,
                "group": label,
                "count": cell.count,
                "unknown": unknown_count,
                "why": cell.told,
            }
            for number, label, cell, unknown_count in zip(
                question_numbers, labels, cells, local_check.unknown, strict=True
            )
        ],
    }
    rows = [
        (number, label, "withheld" if cell.count is None else cell.count, unknown_count, cell.told)
        for number, label, cell, unknown_count in zip(
            question_numbers, labels, cells, local_check.unknown, strict=True
        )
    ]
    summary = (
        f"{local_check.persons} patients are counted. {local_check.left_out} are excluded because they have not "
        "consented to research."
    )
    return Answer(json_value, Group(summary, table("", ("question", "who", "count", "unknown", "why"), rows)))


def committed(local_check: Counting | None) -> str:
    """Confirm a commitment and list the counts that will be withheld."""
    if local_check is None:
        return "committed to the previously saved answer"
    withheld_lines = [f"  question {number}: {cell.told}" for number, cell in local_check.withheld]
    summary = (
        f"committed to an answer about {local_check.persons} patients; {local_check.left_out} have not consented to "
        "research"
    )
    if local_check.over_budget:
        summary += f", and {local_check.over_budget} have spent their personal privacy budget"
    unknown_lines = [
        f"  {label}: {count}"
        for label, count in zip(results.labels(local_check.design), local_check.unknown, strict=True)
        if count
    ]
    heading = "patients who are not counted because their data does not answer the question:"
    lines = [
        *(["withheld:", *withheld_lines] if withheld_lines else []),
        *([heading, *unknown_lines] if unknown_lines else []),
    ]
    return "\n".join([summary, *lines])


def _mode(open_table: Table | SecureTable) -> str:
    if isinstance(open_table, SecureTable):
        return "by secure aggregation"
    return f"with noise, {open_table.about.left:,} left" if open_table.about.way == NOISY else "exact"


def _result_json(question_result: QuestionResult) -> dict[str, Any]:
    return {
        "question": question_result.label,
        "counts": [
            {
                "who": bar.label,
                "count": bar.count,
                "margin": bar.margin,
                "of": bar.of,
                "withheld": list(bar.withheld),
            }
            for bar in question_result.bars
        ],
        "mean": question_result.mean,
        "mean_margin": question_result.mean_margin,
    }


def _rows(question_number: int, question_result: QuestionResult) -> list[tuple[object, ...]]:
    rows: list[tuple[object, ...]] = [
        (
            question_number,
            bar.label if len(question_result.bars) > 1 else question_result.label,
            _format_count(bar),
            bar.of,
        )
        for bar in question_result.bars
    ]
    if question_result.mean is not None:
        (bar,) = question_result.bars
        mean_text = (
            f"{question_result.mean:.2f}{_format_margin(question_result.mean_margin, 2)}, "
            f"of {_format_count(bar)}"
        )
        rows = [(question_number, question_result.label, mean_text, bar.of)]
    return rows


def _format_count(bar: Bar) -> str:
    reasons = "; ".join(dict.fromkeys(bar.withheld))
    if not bar.of:
        return f"withheld: {reasons}" if reasons else "nothing yet"
    return f"{bar.count}{_format_margin(bar.margin, 0)}" + (
        f" (others withheld: {reasons})" if reasons else ""
    )


def _format_margin(margin: float, decimal_places: int) -> str:
    return f" ± {margin:.{decimal_places}f}" if margin else ""
