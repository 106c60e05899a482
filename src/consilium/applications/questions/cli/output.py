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

STANDING: Final[Mapping[str, str]] = {
    "waiting": "has yet to commit",
    "committed": "has committed",
    "answered": "has answered",
    "departed": "DEPARTED: revealed an answer that does not match its commitment",
    "silent": "SILENT: did not commit in time",
    "unopened": "SILENT: did not reveal its answer in time",
}
"""The description of each status. Capitals mark an institution that broke the protocol."""


def tables(found: Sequence[Table | SecureTable]) -> Answer:
    """Format one row per table, with its mode, columns and owner."""
    value = [
        {
            "table": one.id.hex(),
            "title": one.design.title,
            "owner": one.about.owner.hex(),
            "way": one.about.way if isinstance(one, Table) else SECURE,
            "left": one.about.left if isinstance(one, Table) else 0,
            "until_ms": one.about.until_ms,
            "document": one.about.document.hex(),
            "columns": [column.name for column in one.design.columns],
            "questions": [results.describe(one.design, question) for question in one.design.questions],
            "askers": [who.hex() for who in one.about.askers],
        }
        for one in found
    ]
    rows = [
        (
            one.id.hex(),
            one.design.title,
            _mode(one),
            ", ".join(column.name for column in one.design.columns),
            one.about.owner.hex(),
        )
        for one in found
    ]
    if not found:
        return Answer(value, "No tables are open for queries.")
    return Answer(value, table("Tables", ("table", "about", "answers", "columns", "by"), rows))


def inquiries(found: Sequence[tuple[bytes, Inquiry]]) -> Answer:
    """Format one row per inquiry, with its commitments and deadlines."""
    value = [
        {
            "inquiry": one.hex(),
            "asker": about.asker.hex(),
            "until_ms": about.until_ms,
            "committed": about.committed,
        }
        for one, about in found
    ]
    rows = [
        (
            one.hex(),
            f"{about.committed} of {len(about.tables)}",
            when(about.commit_until_ms),
            when(about.until_ms),
            about.asker.hex(),
        )
        for one, about in found
    ]
    if not found:
        return Answer(value, "There are no inquiries.")
    return Answer(
        value, table("Inquiries", ("inquiry", "committed", "commit until", "reveal until", "by"), rows)
    )


def inquiry(found: InquiryReport) -> Answer:
    """Format an inquiry's combined results and each institution's status."""
    sites = [
        {"table": one.table.id.hex(), "owner": one.table.about.owner.hex(), "standing": one.standing}
        for one in found.sites
    ]
    value = {"inquiry": found.id.hex(), "sites": sites, "answers": [_value(one) for one in found.told]}
    stand = [(one.table.about.owner.hex(), STANDING[one.standing]) for one in found.sites]
    shown: list[Any] = [table("Institutions", ("institution", ""), stand)]
    if any(one.standing == "answered" for one in found.sites):
        answers = [row for number, one in enumerate(found.told, 1) for row in _rows(number, one)]
        shown.insert(0, table("Answers", ("question", "", "answer", "institutions"), answers))
        shown.insert(1, "A count omits the patients whose data does not answer its question.")
    return Answer(value, Group(*shown))


def counting(found: Counting) -> Answer:
    """Format the counts of a local check, with the reason for each withheld one."""
    cells = found.counted.cells
    numbers = [number for number, one in enumerate(found.design.questions, 1) for _ in one.cells]
    labels = results.labels(found.design)
    value = {
        "persons": found.persons,
        "left_out": found.left_out,
        "counts": [
            {"question": number, "group": label, "count": one.count, "unknown": unknown, "why": one.told}
            for number, label, one, unknown in zip(numbers, labels, cells, found.unknown, strict=True)
        ],
    }
    rows = [
        (number, label, "withheld" if one.count is None else one.count, unknown, one.told)
        for number, label, one, unknown in zip(numbers, labels, cells, found.unknown, strict=True)
    ]
    said = (
        f"{found.persons} patients are counted. {found.left_out} are excluded because they have not "
        "consented to research."
    )
    return Answer(value, Group(said, table("", ("question", "who", "count", "unknown", "why"), rows)))


def committed(found: Counting | None) -> str:
    """Confirm a commitment and list the counts that will be withheld."""
    if found is None:
        return "committed to the previously saved answer"
    withheld = [f"  question {number}: {cell.told}" for number, cell in found.withheld]
    persons = (
        f"committed to an answer about {found.persons} patients; {found.left_out} have not consented to "
        "research"
    )
    if found.over_budget:
        persons += f", and {found.over_budget} have spent their personal privacy budget"
    unknown = [
        f"  {label}: {count}"
        for label, count in zip(results.labels(found.design), found.unknown, strict=True)
        if count
    ]
    heading = "patients who are not counted because their data does not answer the question:"
    lines = [*(["withheld:", *withheld] if withheld else []), *([heading, *unknown] if unknown else [])]
    return "\n".join([persons, *lines])


def _mode(one: Table | SecureTable) -> str:
    if isinstance(one, SecureTable):
        return "by secure aggregation"
    return f"with noise, {one.about.left:,} left" if one.about.way == NOISY else "exact"


def _value(one: QuestionResult) -> dict[str, Any]:
    return {
        "question": one.label,
        "counts": [
            {
                "who": bar.label,
                "count": bar.count,
                "margin": bar.margin,
                "of": bar.of,
                "withheld": list(bar.withheld),
            }
            for bar in one.bars
        ],
        "mean": one.mean,
        "mean_margin": one.mean_margin,
    }


def _rows(number: int, one: QuestionResult) -> list[tuple[object, ...]]:
    rows: list[tuple[object, ...]] = [
        (number, bar.label if len(one.bars) > 1 else one.label, _count(bar), bar.of) for bar in one.bars
    ]
    if one.mean is not None:
        (bar,) = one.bars
        mean = f"{one.mean:.2f}{_margin(one.mean_margin, 2)}, of {_count(bar)}"
        rows = [(number, one.label, mean, bar.of)]
    return rows


def _count(bar: Bar) -> str:
    reasons = "; ".join(dict.fromkeys(bar.withheld))
    if not bar.of:
        return f"withheld: {reasons}" if reasons else "nothing yet"
    return f"{bar.count}{_margin(bar.margin, 0)}" + (f" (others withheld: {reasons})" if reasons else "")


def _margin(margin: float, places: int) -> str:
    return f" ± {margin:.{places}f}" if margin else ""
