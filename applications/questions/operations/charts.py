"""Build patient rows from the charts that the institution may read for research.

A column's `source` is `sex`, `age`, a FHIR resource type whose codes are collected (`Condition`, `Procedure`,
`MedicationRequest`, …), or `Observation` and a code, for its latest value. Only records in the general category are
read, so sensitive data is never counted.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, date, datetime
from functools import partial
from typing import Any

from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.applications.questions.model.design import Column, Design
from consilium.applications.questions.model.rows import Row, row
from consilium.client import RESEARCH, Session, chart_for, in_parts
from consilium.formats import Resource, age_in_years as years, codes_of as codes, is_denied

SEX, AGE, OBSERVATION = "sex", "age", "Observation"


async def read(session: Session, patients: Sequence[bytes], design: Design) -> list[Row]:
    """Return a row for each patient who consents to research. `check` and `commit` verify consent again.

    Raises:
        Refused: `questions.bad_questions` if a column has no source, or any error from reading a chart.
    """
    for column in design.columns:
        _source(column)
    today = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date()
    found = await in_parts(patients, partial(_row, session, design, today))
    return [one for one in found if one is not None]


def values(resources: Sequence[Resource], design: Design, today: date) -> dict[str, Any]:
    """Extract each column's value from a chart's resources."""
    return {column.name: _value(_source(column), resources, today) for column in design.columns}


async def _row(session: Session, design: Design, today: date, patient: bytes) -> Row | None:
    resources = await chart_for(session, RESEARCH, patient)
    try:
        return None if resources is None else row(design, patient, values(resources, design, today))
    except ValueError as error:
        raise BAD_QUESTIONS(f"the chart of {patient.hex()}: {error}") from None


def _source(column: Column) -> str:
    source = column.source or (column.name if column.name in (SEX, AGE) else "")
    if not source:
        raise BAD_QUESTIONS(f"column {column.name} cannot be read from charts: give it a `source`")
    return source


def _value(source: str, resources: Sequence[Resource], today: date) -> Any:
    if source in (SEX, AGE):
        patient = next((one for one in resources if one.get("resourceType") == "Patient"), {})
        return patient.get("gender") if source == SEX else years(str(patient.get("birthDate", "")), today)
    kind, _, code = source.partition(" ")
    sound = [one for one in resources if one.get("resourceType") == kind and not is_denied(one)]
    if not code:
        return [text for one in sound for text in codes(one)]
    measured = [
        (str(one.get("effectiveDateTime", "")), quantity["value"])
        for one in sound
        if code.casefold() in map(str.casefold, codes(one))
        and isinstance(quantity := one.get("valueQuantity"), dict)
        and "value" in quantity
    ]
    return max(measured, key=lambda one: one[0])[1] if measured else None
