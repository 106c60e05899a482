"""Build patient rows from the charts that the institution may read for research.

A column's `source` is `sex`, `age`, a FHIR resource type whose codes are collected (`Condition`, `Procedure`,
`Medication`, …), or `Observation` and a code, for its latest value. Only records in the general category are read, so
sensitive data is never counted, and a term that asks about it is unknown. A view can fill columns too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.applications.questions.model import matching, sources
from consilium.applications.questions.model.design import NUMBER_MAX, Column, Design
from consilium.applications.questions.model.rows import Row, row
from consilium.applications.questions.model.sources import AGE, SEX
from consilium.applications.questions.model.view_values import ViewValues
from consilium.client import RESEARCH, Session, chart_for, in_parts
from consilium.formats import Resource, age_in_years, codes_of, strict, terminology


async def read(
    session: Session, patients: Sequence[bytes], design: Design, tables: terminology.Tables | None = None
) -> list[Row]:
    """Return a row for each patient who consents to research. `check` and `commit` verify consent again.

    Raises:
        Refused: `questions.bad_questions` if a column has no valid source or mixes units, or any error from reading a
            chart.
    """
    reader = ChartReader(design, datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date(), tables)
    await asyncio.to_thread(matching.report_sensitive_terms, design, tables)

    async def row_of(patient: bytes) -> Row | None:
        chart = await chart_for(session, RESEARCH, patient)
        return None if chart is None else await asyncio.to_thread(reader.row, patient, chart)

    return [one for one in await in_parts(patients, row_of) if one is not None]


class ChartReader:
    """Extracts the columns of one study from charts, and keeps each number column in one unit."""

    def __init__(self, design: Design, today: date, tables: terminology.Tables | None = None) -> None:
        self._design, self._today, self._matcher = design, today, terminology.Matcher(tables)
        self._sources = [sources.source_of(column) for column in design.columns]
        self._kinds = {place: one.kinds for place, one in enumerate(self._sources) if not one.code}
        self._first_units: dict[int, str] = {}

    def row(self, patient: bytes, chart: Sequence[Resource]) -> Row:
        """Return a patient's row. A value that the chart does not determine is None."""
        values: dict[str, Any] = {}
        facts: dict[int, Sequence[terminology.Fact]] = {}
        selected = ViewValues(chart, self._today.year)
        for place, (column, source) in enumerate(zip(self._design.columns, self._sources, strict=True)):
            if column.view and column.kind == "words":
                values[column.name], facts[place] = selected.terms(column)
            elif column.view:
                values[column.name] = selected.latest(column)
            elif source.kinds in ((SEX,), (AGE,)):
                values[column.name] = self._demographic(source.kinds[0], chart)
            elif not source.code:
                day = self._today if source.is_current else None
                facts[place] = terminology.facts_of(chart, source.kinds, self._matcher.tables, day)
                values[column.name] = _texts(facts[place])
            else:
                found = terminology.latest(chart, source.code, self._matcher) or []
                concepts = [terminology.Fact(terminology.value_concept(one)) for one in found]
                if column.kind == "number":
                    values[column.name] = self._number(place, found)
                elif column.kind == "word":
                    values[column.name] = _only(_category(column, one) for one in found)
                else:
                    facts[place] = concepts or [terminology.Fact(terminology.Concept())]
                    values[column.name] = _texts(concepts)
        try:
            return replace(
                row(self._design, patient, values), facts=facts, matcher=self._matcher, kinds=self._kinds
            )
        except ValueError as error:
            raise BAD_QUESTIONS(f"the chart of {patient.hex()}: {error}") from None

    def _demographic(self, kind: str, chart: Sequence[Resource]) -> Any:
        people = [one for one in chart if one.get("resourceType") == "Patient"]
        if kind == SEX:
            return _only(str(one["gender"]) for one in people if one.get("gender"))
        births = [str(one["birthDate"]) for one in people if one.get("birthDate")]
        if any(born.count("-") < 2 for born in births):
            strict.note("Some birth dates have no day. Those ages may be one year too high.")
        if any(one.get("deceasedBoolean") is True or one.get("deceasedDateTime") for one in people):
            strict.note("Some patients have died. They are counted, with the age that they would have today.")
        return _only(age_in_years(born, self._today) for born in births)

    def _number(self, place: int, found: Sequence[terminology.Measurement]) -> str | None:
        """Return the newest value. A bound or a tie gives a value only if no question depends on which it is."""
        column = self._design.columns[place]
        quantities = [quantity for one in found if (quantity := self._converted(place, one)) is not None]
        if not found or len(quantities) < len(found):
            return None
        if any(abs(one.value.scaleb(column.digits)) >= NUMBER_MAX for one in quantities):
            return None
        possible = [number for one in quantities for number in _extremes(column, one)]
        if min(possible) == max(possible) or not _is_decisive(
            self._design, place, min(possible), max(possible)
        ):
            return column.written(possible[0])
        return None

    def _converted(self, place: int, measurement: terminology.Measurement) -> terminology.Quantity | None:
        column, quantity = self._design.columns[place], measurement.quantity
        if quantity is None:
            return None
        unit = column.unit or sources.standard_unit(self._sources[place].code)
        if unit:
            if not column.unit:
                strict.note(
                    f"The column {column.name} has no `unit`, so its values were converted to {unit}."
                )
            return quantity.to(unit, terminology.analyte_of(measurement.concept.codes))
        first = self._first_units.setdefault(place, quantity.unit)
        if first != quantity.unit and terminology.convert(1, quantity.unit, first) != 1:
            units = " and ".join(sorted(repr(one[:40]) for one in (first, quantity.unit)))
            raise BAD_QUESTIONS(f"column {column.name}: the charts mix the units {units}: give it a `unit`")
        if first:
            strict.note(
                f"The column {column.name} has no `unit`. It is in {first} here, and may differ elsewhere."
            )
        return quantity


def _extremes(column: Column, quantity: terminology.Quantity) -> tuple[int, int]:
    """Return the scaled value that is nearest to a quantity's bound, and the one that is farthest from it."""
    scaled = quantity.value.scaleb(column.digits)
    if not quantity.comparator:
        return (int(scaled.to_integral_value()),) * 2
    step = Decimal("0.000001") * (len(quantity.comparator) == 1)
    if quantity.comparator[0] == "<":
        return int((scaled - step).to_integral_value("ROUND_FLOOR")), -NUMBER_MAX
    return int((scaled + step).to_integral_value("ROUND_FLOOR")), NUMBER_MAX


def _is_decisive(design: Design, place: int, low: int, high: int) -> bool:
    """Return whether a result could depend on which value from `low` to `high` the column has."""
    if not design.questions or any(one.verb == "mean" and one.column == place for one in design.questions):
        return True
    edges = [
        edge for cell in design.cells for one in cell if one.column == place for edge in (one.low, one.high)
    ]
    return any(edge is not None and low < edge <= high for edge in edges)


def _category(column: Column, measurement: terminology.Measurement) -> str | None:
    """Return the code or name of a measurement's value: the one that the column lists, or else the first."""
    concept = terminology.value_concept(measurement)
    texts = [
        *codes_of({"code": measurement.element.get("valueCodeableConcept")}),
        *_texts([terminology.Fact(concept)]),
    ]
    if not texts and measurement.quantity is not None and not measurement.quantity.comparator:
        texts = [str(measurement.quantity.value)]
    return next((one for one in texts if not column.values or one.casefold() in column.values), None)


def _texts(facts: Iterable[terminology.Fact]) -> list[str]:
    concepts = [fact.concept for fact in facts if fact.certainty is terminology.Truth.YES]
    return [text for one in concepts for text in (*(code.printed() for code in one.codes), *one.names)]


def _only(values: Iterable[Any]) -> Any:
    """Return the value on which all sources agree, or None."""
    distinct = set(values)
    return distinct.pop() if len(distinct) == 1 else None
