"""Store a secure table's rows when it opens, and fix the rows that an aggregation uses when it starts."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from consilium.applications.questions.contract import version_2
from consilium.applications.questions.database.store import AnswerStore
from consilium.applications.questions.database.values import Cohort, UsedRow
from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.applications.questions.model.design import Design, Filter
from consilium.applications.questions.model.patient_row import Row
from consilium.applications.questions.model.secure.analysis import SMALLEST_MAX, Analysis, StopAggregation
from consilium.applications.questions.model.secure.counts import Counts
from consilium.applications.questions.model.secure.values import Missing, count_missing, values_of
from consilium.client import RESEARCH, CertifiedState, Disclosure, Session, erased_patients, research

if TYPE_CHECKING:
    from consilium.applications.questions.database.aggregations import AggregationTables


def exact_values(study: Design) -> Design:
    """Return the design with which to read charts for a secure table. A model cannot use a bound such as `>400`."""
    return replace(study, questions=())


async def save(
    session: Session, store: AnswerStore, table: bytes, document: bytes, study: Design, rows: Sequence[Row]
) -> list[Missing]:
    """Store a table's rows, and count its missing values. Raises `questions.bad_questions` or `questions.both_ways`."""
    if study.smallest > SMALLEST_MAX or study.k > 1:
        raise BAD_QUESTIONS(
            f"a secure table needs a `smallest` of at most {SMALLEST_MAX}, and no `anonymous`"
        )
    if study.questions:
        await asyncio.to_thread(Counts, study)
    erased = await erased_patients(session, [one.patient for one in rows])
    stored = await asyncio.to_thread(
        lambda: {one.patient: UsedRow(values_of(study, one)) for one in rows if one.patient not in erased}
    )
    await asyncio.to_thread(store.beside, table, version_2.SECURE, stored)
    await asyncio.to_thread(store.place, table, version_2.SECURE, document, stored)
    await store.aggregations(lambda tables: tables.put_rows(table, stored), write=True)
    numbers = [Filter(place) for place, column in enumerate(study.columns) if column.kind == "number"]
    return await asyncio.to_thread(count_missing, study, numbers, [one.values for one in stored.values()])


async def dissolved_partners(
    session: Session, store: AnswerStore, table: bytes, about: version_2.Aggregation
) -> set[bytes]:
    """Return the earlier partners of a table's patients that no longer bind them, because some were silent."""
    cohorts = await store.aggregations(lambda tables: tables.overlapping(table))
    state, time_ms = CertifiedState(session.rpc), await session.tip_ms()
    may_drop = partial(version_2.may_drop_silent, aggregation=about, time_ms=time_ms)
    others = {one.partners for one in cohorts} - {version_2.partners_of(about)}
    return {one for one in others if await state.judge(partial(may_drop, partners=one))}


def check_earlier(
    tables: AggregationTables, table: bytes, about: version_2.Aggregation, dissolved: Collection[bytes]
) -> None:
    """Raise StopAggregation if the table's patients have been aggregated with other institutions or another list.

    The ledger binds only a table to its partners. This check also covers a second table of the same patients.
    """
    for earlier in tables.overlapping(table):
        if earlier.partners in dissolved:
            continue
        if earlier.partners != version_2.partners_of(about):
            raise StopAggregation("other_sites")
        if about.document == about.study and earlier.counted_study not in (None, about.study):
            raise StopAggregation("other_list")


async def fix_cohort(
    session: Session,
    store: AnswerStore,
    identifier: bytes,
    about: version_2.Aggregation,
    analysis: Analysis,
) -> None:
    """Check each patient's consent, log the use, and store the rows for all rounds. Raises StopAggregation."""
    table = next(one.table for one in about.participants if one.owner == session.identity)
    partners, counted = version_2.partners_of(about), about.study if about.document == about.study else None

    members = await store.aggregations(lambda tables: tables.rows(table))
    excluded = await research.exclusions(session, list(members))
    consenting = {patient: row.values for patient, row in members.items() if patient not in excluded}
    # Patients with missing values are logged too, because the result counts them.
    await research.record_use(
        session, Disclosure("questions", identifier, about.asker, RESEARCH), list(consenting)
    )

    def select() -> tuple[Cohort, dict[bytes, UsedRow]]:
        used = {
            patient: UsedRow(values, analysis.outcome(values))
            for patient, values in consenting.items()
            if analysis.includes(values)
        }
        missing = [
            (one.column, one.absent, one.out_of_range) for one in analysis.missing([*consenting.values()])
        ]
        return Cohort(partners, counted, len(used), missing), used

    cohort, used = await asyncio.to_thread(select)
    dissolved = await dissolved_partners(session, store, table, about)

    def start(tables: AggregationTables) -> None:
        # Another aggregation may have started since the institution joined.
        check_earlier(tables, table, about, dissolved)
        tables.start(identifier, cohort, used)

    await store.aggregations(start, write=True)
