"""Calibrate a jointly fitted model at another institution, publish it as a risk model, and read it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.applications.questions import contract
from consilium.applications.questions.client.publishing import publish_json
from consilium.applications.questions.client.secure import reports
from consilium.applications.questions.contract import version_2
from consilium.applications.questions.database.store import Answer, AnswerStore
from consilium.applications.questions.errors import BAD_RISK_MODEL
from consilium.applications.questions.model.design import FILE_BYTES_MAX
from consilium.applications.questions.model.patient_row import Row
from consilium.applications.questions.model.risk import calibration
from consilium.applications.questions.model.risk.calibration import Calibration
from consilium.applications.questions.model.risk.prediction import Predictor, require_chart_inputs
from consilium.applications.questions.model.risk.published import (
    LOOKBACK_DAYS_DEFAULT,
    RiskModel,
    RiskModelDocument,
)
from consilium.applications.questions.model.secure.values import values_of
from consilium.client import RESEARCH, Disclosure, Session, published_documents as documents, research

CALIBRATION: Final = "calibration"
"""The mode under which the answer store lists the patients of a calibration."""


async def calibrate(
    session: Session, aggregation_id: bytes, rows: Sequence[Row], store: AnswerStore
) -> bytes:
    """Publish how well a logistic model predicts the outcomes of this institution's consenting patients.

    Comparing two results about the same patients could expose one of them. A calibration therefore leaves out the
    patients of all other tables and calibrations, and later tables cannot include its patients. A second call
    publishes nothing new.

    Args:
        aggregation_id: The aggregation that fitted the model, without this institution.
        rows: The patients' values for the model's study.
        store: The institution's store of tables and answers.

    Returns:
        The digest of the published calibration.

    Raises:
        Refused: `questions.bad_risk_model`, or `questions.singles_out` if there are too few patients.
    """
    report, predictor = await read_fit(session, aggregation_id)
    if session.identity in version_2.owners_of(report.about):
        raise BAD_RISK_MODEL("an institution that has fitted a model cannot calibrate it")
    name = f"questions.calibration.{aggregation_id.hex()}"
    table_id = contract.table_id(session.identity, name)
    answer = await asyncio.to_thread(store.answer, aggregation_id, table_id)
    if answer is None:
        if earlier_versions := await documents.find(session.rpc, session.identity, name):
            # A restore has lost the saved answer. A new one would differ from it by a few patients.
            await documents.fetch(session.rpc, earlier_versions[0].digest)
            return earlier_versions[0].digest
        patients = [row.patient for row in rows]
        excluded_patients = await research.exclusions(session, patients)
        memberships = await asyncio.to_thread(store.memberships, patients)
        usable_rows = {
            row.patient: row
            for row in rows
            if row.patient not in excluded_patients and memberships[row.patient] <= {table_id}
        }
        result = await asyncio.to_thread(
            lambda: calibration.calibrate(
                aggregation_id, predictor, [values_of(report.study, row) for row in usable_rows.values()]
            )
        )
        use = Disclosure("questions", table_id, report.about.asker, RESEARCH)
        await research.record_use(session, use, list(usable_rows))
        await asyncio.to_thread(store.save_table, table_id, CALIBRATION, report.about.document, usable_rows)
        new_answer = Answer(
            table_id.hex(), report.about.document.hex(), "", msgspec.json.encode(result).decode(), []
        )
        answer = await asyncio.to_thread(store.save_answer_once, aggregation_id, new_answer)
    return await publish_json(session, name, answer.content.encode())


async def publish_risk_model(
    session: Session,
    aggregation_id: bytes,
    outcome: str,
    calibrations: Sequence[bytes],
    *,
    cohort: bytes | None = None,
    lookback_days: int = LOOKBACK_DAYS_DEFAULT,
) -> bytes:
    """Publish a fitted logistic model, so that institutions can adopt it for single patients.

    Args:
        aggregation_id: The aggregation that fitted the model.
        outcome: What the model predicts, such as "Readmission within 30 days".
        calibrations: The digests that other institutions have received from `calibrate`.
        cohort: An aggregation of the study's counts over the same tables, which describes the patients.
        lookback_days: How old a measurement may be.

    Returns:
        The risk model's digest.

    Raises:
        Refused: `questions.bad_risk_model`, `questions.bad_questions` if an input has no source, or `documents.*`.
    """
    digests = [digest.hex() for digest in dict.fromkeys(calibrations)]
    content = msgspec.json.encode(
        RiskModelDocument(
            " ".join(outcome.split()),
            aggregation_id.hex(),
            cohort.hex() if cohort else None,
            digests,
            lookback_days,
        )
    )
    await _resolve(session, b"", _decode(content, RiskModelDocument))
    return await publish_json(session, f"questions.risk-model.{aggregation_id.hex()}", content)


async def risk_model(session: Session, digest: bytes) -> RiskModel:
    """Fetch a published risk model, and check it against the ledger.

    Args:
        digest: The digest from `publish_risk_model`.

    Returns:
        The model with its cohort and its calibrations.

    Raises:
        Refused: `questions.bad_risk_model`, or `documents.withdrawn` if it or a calibration has been withdrawn.
    """
    _, content = await documents.fetch(session.rpc, digest)
    return await _resolve(session, digest, _decode(content, RiskModelDocument))


async def read_fit(session: Session, aggregation_id: bytes) -> tuple[reports.AggregationReport, Predictor]:
    """Return a completed logistic fit whose inputs can be read from charts. Raises `questions.bad_*`."""
    report = await reports.aggregation(session, aggregation_id)
    if report.findings is None or report.formula is None or report.formula.definition.model != "logistic":
        raise BAD_RISK_MODEL(f"the aggregation {aggregation_id.hex()} is not a completed logistic model")
    estimates = [coefficient.estimate for coefficient in report.findings.coefficients]
    predictor = Predictor(report.study, report.formula, estimates)
    require_chart_inputs(predictor)
    return report, predictor


async def _resolve(session: Session, digest: bytes, document: RiskModelDocument) -> RiskModel:
    report, predictor = await read_fit(session, bytes.fromhex(document.aggregation))
    sites, calibrations = version_2.owners_of(report.about), []
    for calibration_digest in document.calibrations:
        metadata, content = await documents.fetch(session.rpc, bytes.fromhex(calibration_digest))
        result = _decode(content, Calibration)
        if result.aggregation != document.aggregation or metadata.publisher in sites:
            raise BAD_RISK_MODEL(
                f"{calibration_digest} is not another institution's calibration of this model"
            )
        if not all(group.is_large_enough(report.study.smallest) for group in result.groups):
            raise BAD_RISK_MODEL(f"the calibration {calibration_digest} describes a small group of patients")
        calibrations.append((metadata.publisher, result))
    cohort = [] if document.cohort is None else await _cohort(session, bytes.fromhex(document.cohort), report)
    persons = report.findings.persons if report.findings else None
    return RiskModel(digest, document, predictor, sites, persons or 0, cohort, calibrations)


async def _cohort(
    session: Session, cohort_id: bytes, fit: reports.AggregationReport
) -> list[tuple[str, int | None]]:
    """Return the counts that the institutions have released about the fit's tables, under the small-count rules."""
    report = await reports.aggregation(session, cohort_id)
    tables, fitted_tables = (
        {site.table for site in state.participants} for state in (report.about, fit.about)
    )
    if report.findings is None or report.formula is not None or tables != fitted_tables:
        raise BAD_RISK_MODEL(
            f"the aggregation {cohort_id.hex()} does not have the counts of the model's tables"
        )
    return [(count.group, count.count) for count in report.findings.counts]


def _decode[T](content: bytes, document_type: type[T]) -> T:
    if len(content) > FILE_BYTES_MAX:
        raise BAD_RISK_MODEL(f"the document has more than {FILE_BYTES_MAX} bytes")
    try:
        return msgspec.json.decode(content, type=document_type)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BAD_RISK_MODEL(str(error)) from None
