"""The JSON bodies of the routes. Ids are hexadecimal, times are milliseconds since 1970, and budgets are micro-rho."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec

from consilium.applications.questions import contract
from consilium.applications.questions.client import queries
from consilium.applications.questions.client.secure import reports
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.formats import results
from consilium.applications.questions.model.design import Design
from consilium.applications.questions.model.secure.formula import ModelDefinition
from consilium.applications.questions.model.secure.values import listed_terms

Id = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$", max_length=32)]
Digest = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$", max_length=64)]
Budget = Annotated[int, msgspec.Meta(ge=0, le=contract.BUDGET_MAX)]


class NewTable(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A table to open for a study. With a `budget` of 0, it answers the study's own questions exactly.

    A `secure` table answers only through secure aggregation, and has no budget.
    """

    study: Digest
    budget: Budget
    days: Annotated[int, msgspec.Meta(ge=1, le=3_650)] = 365
    askers: Annotated[list[Id], msgspec.Meta(max_length=contract.ASKERS_MAX)] = []
    leave_out: bool = False
    secure: bool = False


class NewAggregation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An aggregation over secure tables. Without a `model`, it adds up the study's counts."""

    tables: Annotated[list[Id], msgspec.Meta(min_length=1, max_length=contract.TABLES_MAX)]
    model: ModelDefinition | None = None


class AggregationDecision(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A data steward's decision about an aggregation."""

    decision: Literal["approve", "refuse"]


class NewInquiry(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An inquiry. Tables with a budget need `questions` and a `cost`, and exact tables take neither."""

    tables: Annotated[list[Id], msgspec.Meta(min_length=1, max_length=contract.TABLES_MAX)]
    questions: list[dict[str, Any]] | None = None
    cost: Budget = 0


class Decision(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A data steward's decision for one of the institution's tables in an inquiry."""

    table: Id
    decision: Literal["approve", "refuse", "release"]


class Engine(msgspec.Struct, frozen=True):
    """Whether this gateway has the `questions` extra, without which it cannot count."""

    is_installed: bool


class StudyColumn(msgspec.Struct, frozen=True):
    """A study's column. A numeric column has a range, and a categorical one may list its values. `terms` are the
    column's values that a regression model can use.
    """

    name: str
    type: Literal["number", "category", "categories"]
    values: list[str]
    low: float | None
    high: float | None
    terms: list[str] = []


class Study(msgspec.Struct, frozen=True):
    """A published study. `views` holds the JSON of its ViewDefinitions."""

    id: str
    title: str
    columns: list[StudyColumn]
    questions: list[str]
    smallest: int
    views: list[str]


class ListedStudy(msgspec.Struct, frozen=True):
    """A study with its publisher."""

    study: Study
    publisher: str


class PublishedStudy(msgspec.Struct, frozen=True):
    """A newly published study. `notes` say what was assumed or has no effect."""

    study: Study
    notes: list[str]


class Table(msgspec.Struct, frozen=True):
    """An institution's table."""

    id: str
    owner: str
    study: Study
    mode: Literal["exact", "noisy", "secure"]
    budget: int
    budget_left: int
    until_ms: int
    is_own: bool
    may_ask: bool


class Site(msgspec.Struct, frozen=True):
    """A table in an inquiry. `margin` is the 95% error bound of its counts. `refused` is a revealed refusal."""

    table: Table
    status: contract.AnswerStatus | Literal["refused"]
    margin: float


class Result(msgspec.Struct, frozen=True):
    """One count, summed over `institutions`. It is null if none contributed. Only a mean has `mean`."""

    question: str
    group: str
    count: int | None
    margin: float
    institutions: int
    withheld: list[str]
    mean: float | None
    mean_margin: float


class Inquiry(msgspec.Struct, frozen=True):
    """An inquiry. If its questions cannot be read, `error` says why, and the lists are empty."""

    id: str
    asker: str
    is_own: bool
    cost: int
    commit_until_ms: int
    until_ms: int
    may_release: bool
    questions: list[str] = []
    sites: list[Site] = []
    results: list[Result] = []
    error: str = ""


class Participant(msgspec.Struct, frozen=True):
    """An institution in an aggregation. `is_awaited` means that the aggregation waits for it, or did when it
    expired.
    """

    owner: str
    is_own: bool
    has_joined: bool
    is_awaited: bool


class Aggregation(msgspec.Struct, frozen=True):
    """An aggregation. If its model cannot be read, `error` says why.

    If it has stopped, `reason` says why, and `responsible` or `variables` say whom or what the reason concerns.
    """

    id: str
    asker: str
    is_own: bool
    until_ms: int
    status: version_2.Status
    round: int
    participants: list[Participant]
    study: Study | None = None
    model: ModelDefinition | None = None
    findings: reports.Findings | None = None
    reason: version_2.Reason | None = None
    responsible: str | None = None
    variables: list[str] = []
    error: str = ""


def study_of(digest: bytes, design: Design) -> Study:
    """Convert a study design to its JSON response body."""
    questions = [results.describe(design, question) for question in design.questions]
    columns = [_column(design, index) for index in range(len(design.columns))]
    views = list(dict.fromkeys(column.view for column in design.columns if column.view))
    return Study(digest.hex(), design.title, columns, questions, design.smallest, views)


def table_of(table: queries.Table | reports.SecureTable, institution: bytes) -> Table:
    """Convert a table to its JSON response body, which says whether `institution` owns it and may query it."""
    table_state = table.about
    non_secure_state = table_state if isinstance(table_state, contract.AskedTable) else None
    return Table(
        id=table.id.hex(),
        owner=table_state.owner.hex(),
        study=study_of(table_state.document, table.design),
        mode=non_secure_state.way if non_secure_state else version_2.SECURE,
        budget=non_secure_state.budget if non_secure_state else 0,
        budget_left=non_secure_state.left if non_secure_state else 0,
        until_ms=table_state.until_ms,
        is_own=table_state.owner == institution,
        may_ask=not table_state.askers or institution in table_state.askers,
    )


def results_of(report: queries.InquiryReport) -> list[Result]:
    """Flatten an inquiry's combined results."""
    return [
        Result(
            question=question.label,
            group=bar.label,
            count=bar.count if bar.of else None,
            margin=bar.margin,
            institutions=bar.of,
            withheld=sorted(set(bar.withheld)),
            mean=question.mean,
            mean_margin=question.mean_margin,
        )
        for question in report.told
        for bar in question.bars
    ]


def _column(design: Design, column_index: int) -> StudyColumn:
    column = design.columns[column_index]
    if column.kind == "number":
        low, high = (float(column.written(bound)) for bound in (column.low, column.high))
        return StudyColumn(column.name, "number", [], low, high)
    kind: Literal["category", "categories"] = "category" if column.kind == "word" else "categories"
    return StudyColumn(column.name, kind, list(column.values), None, None, listed_terms(design, column_index))
