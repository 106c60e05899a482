"""Store a secure table's rows when it opens, and freeze the rows that an aggregation uses when it starts."""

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


def exact_values(study_design: Design) -> Design:
    """Return the design with which to read charts for a secure table. A model cannot use a bound such as `>400`."""
    return replace(study_design, questions=())


async def save(
    session: Session,
    store: AnswerStore,
    table_id: bytes,
    document_digest: bytes,
    study_design: Design,
    rows: Sequence[Row],
) -> list[Missing]:
    """Store a table's rows, and count its missing values. Raises `questions.bad_questions` or `questions.both_ways`."""
    if study_design.smallest > SMALLEST_MAX or study_design.k > 1:
        raise BAD_QUESTIONS(
            f"a secure table needs a `smallest` of at most {SMALLEST_MAX}, and no `anonymous`"
        )
    if study_design.questions:
        await asyncio.to_thread(Counts, study_design)
    erased_ids = await erased_patients(session, [row.patient for row in rows])
    rows_by_patient = await asyncio.to_thread(
        lambda: {
            row.patient: UsedRow(values_of(study_design, row))
            for row in rows
            if row.patient not in erased_ids
        }
    )
    await asyncio.to_thread(store.check_overlap, table_id, version_2.SECURE, rows_by_patient)
    await asyncio.to_thread(store.save_table, table_id, version_2.SECURE, document_digest, rows_by_patient)
    await store.aggregations(lambda tables: tables.put_rows(table_id, rows_by_patient), write=True)
    number_filters = [
        Filter(index) for index, column in enumerate(study_design.columns) if column.kind == "number"
    ]
    return await asyncio.to_thread(
        count_missing, study_design, number_filters, [row.values for row in rows_by_patient.values()]
    )


async def dissolved_partners(
    session: Session, store: AnswerStore, table_id: bytes, aggregation: version_2.Aggregation
) -> set[bytes]:
    """Return the sets of institutions with which a table's patients were aggregated before, but to which later
    aggregations are no longer restricted, because some of those institutions never responded.
    """
    cohorts = await store.aggregations(lambda tables: tables.overlapping(table_id))
    state, time_ms = CertifiedState(session.rpc), await session.tip_ms()
    may_drop = partial(version_2.may_drop_silent, aggregation=aggregation, time_ms=time_ms)
    other_partner_sets = {cohort.partners for cohort in cohorts} - {version_2.partners_of(aggregation)}
    return {
        partner_set
        for partner_set in other_partner_sets
        if await state.judge(partial(may_drop, partners=partner_set))
    }


def check_earlier(
    tables: AggregationTables,
    table_id: bytes,
    aggregation: version_2.Aggregation,
    dissolved_sets: Collection[bytes],
) -> None:
    """Raise StopAggregation if the table's patients were aggregated before with a different set of institutions, or
    were counted for a different study's questions.

    The ledger restricts only the table itself to the institutions of its first aggregation. This check also covers a
    second table of the same patients.
    """
    for earlier_cohort in tables.overlapping(table_id):
        if earlier_cohort.partners in dissolved_sets:
            continue
        if earlier_cohort.partners != version_2.partners_of(aggregation):
            raise StopAggregation("other_sites")
        if aggregation.document == aggregation.study and earlier_cohort.counted_study not in (
            None,
            aggregation.study,
        ):
            raise StopAggregation("other_list")


async def fix_cohort(
    session: Session,
    store: AnswerStore,
    aggregation_id: bytes,
    aggregation: version_2.Aggregation,
    analysis: Analysis,
) -> None:
    """Check each patient's consent, log the use, and store the rows for all rounds. Raises StopAggregation."""
    table_id = next(
        participant.table for participant in aggregation.participants if participant.owner == session.identity
    )
    partners, counted_study = (
        version_2.partners_of(aggregation),
        aggregation.study if aggregation.document == aggregation.study else None,
    )

    rows_by_patient = await store.aggregations(lambda tables: tables.rows(table_id))
    excluded_patients = await research.exclusions(session, list(rows_by_patient))
    values_by_patient = {
        patient: row.values for patient, row in rows_by_patient.items() if patient not in excluded_patients
    }
    # Patients with missing values are logged too, because the result counts them.
    await research.record_use(
        session, Disclosure("questions", aggregation_id, aggregation.asker, RESEARCH), list(values_by_patient)
    )

    def select() -> tuple[Cohort, dict[bytes, UsedRow]]:
        used_rows = {
            patient: UsedRow(values, analysis.outcome(values))
            for patient, values in values_by_patient.items()
            if analysis.includes(values)
        }
        missing = [
            (missing_column.column, missing_column.absent, missing_column.out_of_range)
            for missing_column in analysis.missing([*values_by_patient.values()])
        ]
        return Cohort(partners, counted_study, len(used_rows), missing), used_rows

    cohort, used_rows = await asyncio.to_thread(select)
    dissolved_sets = await dissolved_partners(session, store, table_id, aggregation)

    def start(tables: AggregationTables) -> None:
        # Another aggregation may have started since the institution joined.
        check_earlier(tables, table_id, aggregation, dissolved_sets)
        tables.start(aggregation_id, cohort, used_rows)

    await store.aggregations(start, write=True)
