"""Read secure tables and aggregations from the ledger, with their results or the reason why they have none."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from consilium.appkit import active_items_of
from consilium.applications.questions import contract
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.contract.version_2 import Aggregation, Reason, Status
from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.applications.questions.formats import results
from consilium.applications.questions.model import design
from consilium.applications.questions.model.design import Design
from consilium.applications.questions.model.secure import formula, numerics
from consilium.applications.questions.model.secure.analysis import Analysis, Result
from consilium.applications.questions.model.secure.counts import Counts
from consilium.applications.questions.model.secure.formula import Formula
from consilium.applications.questions.model.secure.regression import Regression
from consilium.applications.questions.model.secure.values import Missing
from consilium.client import CertifiedState, Session, in_parts, published_documents as documents

REASONS: Final[Mapping[Reason, str]] = {
    "declined": "The institution declined.",
    "too_few_patients": "Too few consenting patients have the required values, in all or outside one institution.",
    "too_few_sites": "Fewer than three institutions have usable patients, so the totals would expose one of them.",
    "small_group": "The result would describe a small group of patients, and could expose a person.",
    "too_similar": "The result is too similar to an earlier one: their difference would expose a few patients.",
    "other_sites": "The difference from an earlier result would expose the sums of one or two institutions.",
    "other_list": "These patients have been counted for another study, and the two lists could expose a person.",
    "constant": "A variable does not vary within any institution. It is collinear or would expose an institution.",
    "collinear": "The model does not converge, because a term is collinear with the terms before it.",
    "separation": "The model does not converge, because of separation: the terms predict some outcomes perfectly.",
    "no_convergence": f"The model did not converge in {version_2.ROUNDS_MAX} rounds.",
    "data_changed": "A patient's data was erased while the aggregation was running.",
    "bad_contribution": "A contribution was invalid or was not delivered.",
    "disagreement": "The institution reported a different result from the others.",
}


@dataclass(frozen=True, slots=True)
class SecureTable:
    """A secure table with its ledger state and study."""

    id: bytes
    about: version_2.SecureTable
    design: Design


class Coefficient(msgspec.Struct, frozen=True):
    """A coefficient with its 95% confidence interval, on the scale of the linear predictor."""

    term: str
    estimate: float
    standard_error: float
    low: float
    high: float


class Count(msgspec.Struct, frozen=True):
    """A count over all institutions. It is None if it would reveal a small group."""

    question: str
    group: str
    count: int | None


class Findings(msgspec.Struct, frozen=True):
    """A completed aggregation's result. It has either `counts`, or the other fields of a model."""

    missing: list[Missing] = []
    persons: int | None = None
    coefficients: list[Coefficient] = []
    deviance: float | None = None
    counts: list[Count] = []


@dataclass(frozen=True, slots=True)
class AggregationReport:
    """An aggregation. `formula` is None for counts, and `findings` is None unless the status is `completed`."""

    id: bytes
    about: Aggregation
    study: Design
    formula: Formula | None
    status: Status
    findings: Findings | None

    @property
    def awaited(self) -> list[bytes]:
        """The institutions that the aggregation waits for, or that had not responded when it expired."""
        return [] if self.status in ("completed", "stopped") else version_2.awaited(self.about)

    @property
    def responsible(self) -> bytes | None:
        """The institution that declined or failed, if the aggregation stopped because of a single one."""
        stop_record, owners = self.about.stopped, version_2.owners_of(self.about)
        if stop_record is not None and stop_record.reason == "bad_contribution":
            return next((owners[position] for position in stop_record.about if position < len(owners)), None)
        return (
            stop_record.by
            if stop_record is not None and stop_record.reason in ("declined", "disagreement")
            else None
        )

    @property
    def variables(self) -> list[str]:
        """The labels of the model variables that caused the aggregation to stop."""
        stop_record = self.about.stopped
        if stop_record is None or self.formula is None or stop_record.reason == "bad_contribution":
            return []
        return [
            variable.label
            for position, variable in enumerate(self.formula.variables)
            if position in stop_record.about
        ]

    def explanation(self, name: Callable[[bytes], str] = bytes.hex) -> str:
        """Explain why the aggregation ended without a result. Return an empty string if it is unfinished or
        completed.
        """
        if self.status == "expired":
            return f"These institutions did not respond in time: {', '.join(map(name, self.awaited))}."
        if self.about.stopped is None:
            return ""
        concerned_names = [name(self.responsible)] if self.responsible else self.variables
        return REASONS[self.about.stopped.reason] + (
            f" This concerns {' and '.join(concerned_names)}." if concerned_names else ""
        )


def analysis_of(study_design: Design, model_file: bytes | None) -> Analysis:
    """Return the analysis of a model file, or of the study's counts. Raises `questions.bad_*`."""
    return (
        Counts(study_design)
        if model_file is None
        else Regression(study_design, formula.read(model_file, study_design))
    )


async def read_analysis(session: Session, aggregation_state: Aggregation) -> Analysis:
    """Fetch and parse what an aggregation computes. Raises `questions.bad_*`."""
    _, study_file = await documents.fetch(session.rpc, aggregation_state.study)
    model_file = (
        None
        if aggregation_state.document == aggregation_state.study
        else (await documents.fetch(session.rpc, aggregation_state.document))[1]
    )
    return await asyncio.to_thread(lambda: analysis_of(design.read(study_file), model_file))


async def secure_table(session: Session, table_id: bytes) -> SecureTable:
    """Return a secure table, even if it is closed. Raises `questions.unknown` or `questions.bad_questions`."""
    table_state = await session.state(version_2.SECURE_TABLES, table_id)
    if table_state is None:
        raise contract.UNKNOWN(f"there is no secure table {table_id.hex()}")
    _, content = await documents.fetch(session.rpc, table_state.document)
    return SecureTable(table_id, table_state, design.read(content))


async def secure_table_ids(session: Session, owner: bytes | None = None) -> list[bytes]:
    """Return the ids of the open secure tables of one institution, or of all institutions."""
    owners = [owner] if owner else await CertifiedState(session.rpc).judge(contract.openers)
    read_tables = partial(active_items_of, session, version_2.OWN_SECURE, version_2.SECURE_TABLES)
    return [
        active_table.id
        for owner_tables in await in_parts(owners, read_tables)
        for active_table in owner_tables
    ]


async def secure_tables(session: Session, owner: bytes | None = None) -> list[SecureTable]:
    """Return the open secure tables of one institution, or of all institutions."""
    return await in_parts(await secure_table_ids(session, owner), partial(secure_table, session))


async def read_aggregation_state(session: Session, aggregation_id: bytes) -> Aggregation:
    """Return an aggregation's state. Raises `questions.unknown`."""
    aggregation_state = await session.state(version_2.AGGREGATIONS, aggregation_id)
    if aggregation_state is None:
        raise contract.UNKNOWN(f"aggregation {aggregation_id.hex()}")
    return aggregation_state


async def aggregations(session: Session) -> list[tuple[bytes, Aggregation]]:
    """Return the recent aggregations that the session's institution requested or has a table in, by deadline."""
    list_keys = [session.identity, *await secure_table_ids(session, session.identity)]
    aggregations_per_key = await in_parts(
        list_keys, partial(active_items_of, session, version_2.LISTED, version_2.AGGREGATIONS)
    )
    aggregations_by_id = {
        active_item.id: active_item.thing
        for key_aggregations in aggregations_per_key
        for active_item in key_aggregations
    }
    return sorted(aggregations_by_id.items(), key=lambda pair: (pair[1].until_ms, pair[0]))


async def aggregation(session: Session, aggregation_id: bytes) -> AggregationReport:
    """Return an aggregation with its result. Raises `questions.unknown`, or `questions.bad_*` if it is invalid."""
    aggregation_state = await read_aggregation_state(session, aggregation_id)
    analysis, status = (
        await read_analysis(session, aggregation_state),
        version_2.status_of(aggregation_state, await session.tip_ms()),
    )
    model_formula = analysis.formula if isinstance(analysis, Regression) else None
    try:
        result = (
            msgspec.json.decode(aggregation_state.result or b"", type=Result)
            if status == "completed"
            else None
        )
        findings = None if result is None else findings_of(analysis, result)
    except ValueError, ArithmeticError, msgspec.DecodeError:
        raise BAD_QUESTIONS("the institutions' result does not match the request") from None
    return AggregationReport(
        aggregation_id, aggregation_state, analysis.study, model_formula, status, findings
    )


def findings_of(analysis: Analysis, result: Result) -> Findings:
    """Label a result and add the confidence intervals. Raises ValueError if it does not match the analysis."""
    study_design, model_formula = (
        analysis.study,
        analysis.formula if isinstance(analysis, Regression) else None,
    )
    missing = [
        Missing(missing_column.column, *missing_counts)
        for missing_column, missing_counts in zip(analysis.missing([]), result.missing, strict=True)
    ]
    if model_formula is None:
        questions = [
            results.describe(study_design, question)
            for question in study_design.questions
            for _ in question.cells
        ]
        counts = zip(questions, results.labels(study_design), result.counts, strict=True)
        return Findings(missing, counts=[Count(*count_fields) for count_fields in counts])
    terms = [formula.INTERCEPT, *(term.label for term in model_formula.terms)]
    is_linear = model_formula.definition.model == "linear"
    critical_value = (
        numerics.student_95((result.persons or 0) - len(terms)) if is_linear else numerics.NORMAL_95
    )
    coefficients = [
        Coefficient(
            term,
            estimate,
            standard_error,
            estimate - critical_value * standard_error,
            estimate + critical_value * standard_error,
        )
        for term, estimate, standard_error in zip(
            terms, result.estimates, result.standard_errors, strict=True
        )
    ]
    return Findings(missing, result.persons, coefficients, result.deviance)
