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
        stopped, owners = self.about.stopped, version_2.owners_of(self.about)
        if stopped is not None and stopped.reason == "bad_contribution":
            return next((owners[one] for one in stopped.about if one < len(owners)), None)
        return stopped.by if stopped is not None and stopped.reason in ("declined", "disagreement") else None

    @property
    def variables(self) -> list[str]:
        """The variables because of which the aggregation stopped."""
        stopped = self.about.stopped
        if stopped is None or self.formula is None or stopped.reason == "bad_contribution":
            return []
        return [one.label for position, one in enumerate(self.formula.variables) if position in stopped.about]

    def explanation(self, name: Callable[[bytes], str] = bytes.hex) -> str:
        """Say why the aggregation has ended without a result. Return an empty string if it has not."""
        if self.status == "expired":
            return f"These institutions did not respond in time: {', '.join(map(name, self.awaited))}."
        if self.about.stopped is None:
            return ""
        concerned = [name(self.responsible)] if self.responsible else self.variables
        return REASONS[self.about.stopped.reason] + (
            f" This concerns {' and '.join(concerned)}." if concerned else ""
        )


def analysis_of(study: Design, model: bytes | None) -> Analysis:
    """Return the analysis of a model file, or of the study's counts. Raises `questions.bad_*`."""
    return Counts(study) if model is None else Regression(study, formula.read(model, study))


async def read_analysis(session: Session, about: Aggregation) -> Analysis:
    """Fetch and parse what an aggregation computes. Raises `questions.bad_*`."""
    _, study = await documents.fetch(session.rpc, about.study)
    model = None if about.document == about.study else (await documents.fetch(session.rpc, about.document))[1]
    return await asyncio.to_thread(lambda: analysis_of(design.read(study), model))


async def secure_table(session: Session, identifier: bytes) -> SecureTable:
    """Return a secure table, even if it is closed. Raises `questions.unknown` or `questions.bad_questions`."""
    about = await session.state(version_2.SECURE_TABLES, identifier)
    if about is None:
        raise contract.UNKNOWN(f"there is no secure table {identifier.hex()}")
    _, content = await documents.fetch(session.rpc, about.document)
    return SecureTable(identifier, about, design.read(content))


async def secure_table_ids(session: Session, owner: bytes | None = None) -> list[bytes]:
    """Return the ids of the tables that `secure_tables` returns."""
    owners = [owner] if owner else await CertifiedState(session.rpc).judge(contract.openers)
    read = partial(active_items_of, session, version_2.OWN_SECURE, version_2.SECURE_TABLES)
    return [one.id for some in await in_parts(owners, read) for one in some]


async def secure_tables(session: Session, owner: bytes | None = None) -> list[SecureTable]:
    """Return the open secure tables of one institution, or of all institutions."""
    return await in_parts(await secure_table_ids(session, owner), partial(secure_table, session))


async def stored(session: Session, identifier: bytes) -> Aggregation:
    """Return an aggregation's state. Raises `questions.unknown`."""
    about = await session.state(version_2.AGGREGATIONS, identifier)
    if about is None:
        raise contract.UNKNOWN(f"aggregation {identifier.hex()}")
    return about


async def aggregations(session: Session) -> list[tuple[bytes, Aggregation]]:
    """Return the recent aggregations that the session's institution requested or has a table in, by deadline."""
    keys = [session.identity, *await secure_table_ids(session, session.identity)]
    found = await in_parts(keys, partial(active_items_of, session, version_2.LISTED, version_2.AGGREGATIONS))
    every = {one.id: one.thing for some in found for one in some}
    return sorted(every.items(), key=lambda pair: (pair[1].until_ms, pair[0]))


async def aggregation(session: Session, identifier: bytes) -> AggregationReport:
    """Return an aggregation with its result. Raises `questions.unknown`, or `questions.bad_*` if it is invalid."""
    about = await stored(session, identifier)
    analysis, status = (
        await read_analysis(session, about),
        version_2.status_of(about, await session.tip_ms()),
    )
    model = analysis.formula if isinstance(analysis, Regression) else None
    try:
        result = msgspec.json.decode(about.result or b"", type=Result) if status == "completed" else None
        findings = None if result is None else findings_of(analysis, result)
    except (ValueError, ArithmeticError, msgspec.DecodeError):
        raise BAD_QUESTIONS("the institutions' result does not match the request") from None
    return AggregationReport(identifier, about, analysis.study, model, status, findings)


def findings_of(analysis: Analysis, result: Result) -> Findings:
    """Label a result and add the confidence intervals. Raises ValueError if it does not match the analysis."""
    study, model = analysis.study, analysis.formula if isinstance(analysis, Regression) else None
    missing = [
        Missing(one.column, *pair) for one, pair in zip(analysis.missing([]), result.missing, strict=True)
    ]
    if model is None:
        questions = [results.describe(study, one) for one in study.questions for _ in one.cells]
        counts = zip(questions, results.labels(study), result.counts, strict=True)
        return Findings(missing, counts=[Count(*one) for one in counts])
    terms = [formula.INTERCEPT, *(one.label for one in model.terms)]
    is_linear = model.definition.model == "linear"
    width = numerics.student_95((result.persons or 0) - len(terms)) if is_linear else numerics.NORMAL_95
    coefficients = [
        Coefficient(term, estimate, error, estimate - width * error, estimate + width * error)
        for term, estimate, error in zip(terms, result.estimates, result.standard_errors, strict=True)
    ]
    return Findings(missing, result.persons, coefficients, result.deviance)
