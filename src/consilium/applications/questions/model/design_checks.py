"""Find the values of a study that would not be read as their author means them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.applications.questions.model import design, sources
from consilium.applications.questions.model.design import Column, Design, Filter
from consilium.applications.questions.model.matching import UNKNOWN
from consilium.formats import query_terms, recognition, strict, terminology
from consilium.ledger.api import Refused

_CONDITION: Final = re.compile(r"^(?:[<>≤≥]=?|!=|not )|[,;]| or ")


def read_file(raw: bytes, table_design: Design | None = None) -> Design:
    """Parse a user's new file. Raises `questions.bad_questions` if it is invalid or has a doubtful value."""
    recognition.refuse_other_formats(raw, expected="a study as JSON")
    study, doubts = _read(raw, table_design)
    if doubts:
        raise BAD_QUESTIONS("; ".join(doubts[:10]))
    return study


def doubts_of(raw: bytes) -> list[str]:
    """Return the doubtful values of a published study, each with its place. Raises `questions.bad_questions`."""
    return _read(raw, None)[1]


def _read(raw: bytes, table_design: Design | None) -> tuple[Design, list[str]]:
    document = design.parse_json(raw)
    tracked_json = strict.track(document)
    study = design.design_of(tracked_json, table_design)
    # A requester may send a table's own study as their questions. The table's columns then apply.
    fixed_keys = ("columns", "anonymous") if table_design else ()
    doubts = []
    for path in strict.unread(tracked_json, ("*.several",)):
        if path.startswith((*fixed_keys, "view")):
            strict.skipped(f"study.{path}")
        else:
            doubts.append(f"{path} has no effect there")
    if table_design is None:
        specs = {design.word(name): spec for name, spec in document.get("columns", {}).items()}
        for column in study.columns:
            problems = _column_problems(column, specs.get(column.name, {}))
            doubts += [f"column {column.name!r}: {problem}" for problem in problems if problem]
    for number, spec in enumerate(document.get("questions", []), 1):
        doubts += [f"question {number}, {problem}" for problem in _question_problems(study, spec, number - 1)]
    return study, doubts


def _column_problems(column: Column, spec: Mapping[str, Any]) -> Iterator[str]:
    if column.kind == "number":
        yield from (_rounding_problem(column, spec[key]) for key in ("from", "to") if key in spec)
        yield query_terms.unit_problem(column.unit)
        yield "a number column has one value, not `several`" if spec.get("several") else ""
    is_age = (column.source or column.name).casefold() == sources.AGE and not column.view
    if is_age and terminology.ucum(column.unit) not in ("", "a"):
        yield "a chart gives the age in years, so omit the `unit`, or rename a column of your own table"
    if column.source and not column.view:
        try:
            source = sources.source_of(column)
        except Refused as refusal:
            yield refusal.detail.partition(": ")[2]
            return
        if source.kinds == (sources.SEX,) and not {"female", "male"} & set(column.values or ["male"]):
            yield "a chart gives the sex as female or male, so list those `values`"
        yield query_terms.measurement_problem(source.code) if source.code else ""
        if column.kind == "words":
            yield from (
                query_terms.problem_of(term, source.kinds) for term in column.values if not source.code
            )


def _question_problems(study: Design, spec: Mapping[str, Any], index: int) -> Iterator[str]:
    question = study.questions[index]
    numbers = [(study.columns[question.column or 0], spec.get("step"))] if question.bars else []
    for name, condition in (spec.get("count") or spec.get("where") or {}).items():
        bounds = condition.values() if isinstance(condition, dict) else [condition]
        numbers += [(study.columns[study.place(name)], bound) for bound in bounds]
    for column, number in numbers:
        if column.kind == "number" and (problem := _rounding_problem(column, number)):
            yield f"{column.name}: {problem}"
    for condition in question.where:
        column = study.columns[condition.column]
        yield from (f"{column.name}: {problem}" for problem in _word_problems(column, condition) if problem)


def _word_problems(column: Column, condition: Filter) -> Iterator[str]:
    if column.values:
        return
    for text in (text.removeprefix(UNKNOWN).strip() for text in condition.words):
        if column.kind == "word":
            if _CONDITION.search(text):
                yield f"{text[:60]!r} is compared as one word: list each value, or declare it in `values`"
        else:
            yield query_terms.problem_of(text, _resource_types(column))


def _resource_types(column: Column) -> tuple[str, ...]:
    try:
        return () if column.view else sources.source_of(column).kinds
    except Refused:  # The column comes from a table of the institution's own.
        return ()


def _rounding_problem(column: Column, number: object) -> str:
    if not column.is_rounded(str(number)):
        return ""
    return f"{number} would become {column.written(column.number(number))}: give the column more `digits`"
