"""Certify the doses of one submission, which is a VXU message or a set of FHIR Immunizations about one patient.

If a dose is invalid, nothing changes. A dose that was refused, given elsewhere or deleted is a valid report, so it is
skipped and the others are certified.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal

from consilium.applications.vaccination.errors import BAD_ENTRY
from consilium.applications.vaccination.formats import validity
from consilium.applications.vaccination.model.dose import Dose, has_same_facts, is_same_name
from consilium.applications.vaccination.workflows import chart_entries, charts
from consilium.applications.vaccination.workflows.registry import Action, DoseRegistry
from consilium.ledger.api import Refused

REVOKE: Final = "revoke"
"""The permission that a deletion needs before it revokes a certificate."""
DOSE_ERRORS: Final = (
    "vaccination.bad_entry",
    "vaccination.certified_already",
    "vaccination.corrected",
    "vaccination.withdrawn",
)


@dataclass(frozen=True, slots=True)
class SubmittedDose:
    """A submitted dose. `problem` says why it cannot be certified, and `retracts` is true if the sender retracts it."""

    dose: Dose | None
    problem: str = ""
    action: Action = "add"
    retracts: bool = False


@dataclass(frozen=True, slots=True)
class DoseResult:
    """The outcome of processing the submitted dose at `index`."""

    index: int
    outcome: Literal["certified", "unchanged", "revoked", "skipped", "failed"]
    text: str
    code: str = ""


async def find_mismatch(
    registry: DoseRegistry, account: bytes, batch: Sequence[SubmittedDose]
) -> Literal["name", "birthDate", ""]:
    """Return the name of the Patient element in which the submission differs from the account, or "" if they match.

    The birth date is compared only if the caller may read the Patient resource.
    """
    vaccination = next(
        (submitted_dose.dose.vaccination for submitted_dose in batch if submitted_dose.dose), None
    )
    account_name = (await registry.context.names([account])).get(account)
    if account_name is None or (
        vaccination is not None and not is_same_name(account_name, vaccination.name, vaccination.birth_date)
    ):
        return "name"
    try:
        born = (await charts.patient_of(registry, account)).get("birthDate", "")
    except Refused as error:
        if error.code not in charts.UNREADABLE:
            raise
        return ""
    is_same = (
        vaccination is None
        or born.startswith(vaccination.birth_date)
        or vaccination.birth_date.startswith(born)
    )
    return "" if is_same else "birthDate"


async def process(
    registry: DoseRegistry, account: bytes, batch: Sequence[SubmittedDose], *, in_chart: bool
) -> list[DoseResult]:
    """Certify a submission under the patient's lock. If any dose is invalid, return only the failures.

    With `in_chart`, the certified doses are also filed in the patient's chart.
    """
    batch = [await _in_stored_account(registry, submitted_dose) for submitted_dose in batch]
    if failures := [
        failure for index in range(len(batch)) if (failure := await _check(registry, batch, index))
    ]:
        return failures
    if any(not submitted_dose.problem for submitted_dose in batch):
        await registry.require_permit()
    results = [await _apply(registry, batch, index, in_chart) for index in range(len(batch))]
    for changed_account in sorted({account, *(report.dose.account for report in batch if report.dose)}):
        await registry.file_cards(changed_account)
    return results


async def _in_stored_account(registry: DoseRegistry, report: SubmittedDose) -> SubmittedDose:
    if report.dose is None or not report.dose.vaccination.codes:
        return report
    by_order = report.retracts or report.action != "add"
    return replace(report, dose=await registry.in_stored_account(report.dose, by_order=by_order))


async def file_repeated(registry: DoseRegistry, batch: Sequence[SubmittedDose]) -> None:
    """File the doses of a submission that was already processed, as they are certified now."""
    for submitted_dose in batch:
        if submitted_dose.dose is not None and not submitted_dose.problem:
            dose = await registry.find(submitted_dose.dose, by_order=True)
            if dose is not None and dose.state == "certified" and not dose.is_outdated:
                await chart_entries.file_dose(registry.context.database, dose, None, is_requested=True)


async def _check(registry: DoseRegistry, batch: Sequence[SubmittedDose], index: int) -> DoseResult | None:
    submitted_dose = batch[index]
    if submitted_dose.problem or submitted_dose.dose is None:
        is_valid_report = validity.is_exclusion(submitted_dose.problem)
        return (
            None if is_valid_report else DoseResult(index, "failed", submitted_dose.problem, BAD_ENTRY.code)
        )
    earlier_reports = [
        other_dose for other_dose in batch[:index] if _is_same_dose(registry, other_dose, submitted_dose)
    ]
    try:
        await registry.check(submitted_dose.dose, _action(registry, batch, index))
    except Refused as error:
        if error.code not in DOSE_ERRORS:
            raise
        return DoseResult(index, "failed", error.detail, error.code)
    last_report = earlier_reports[-1] if earlier_reports else None
    is_repeat = last_report is not None and not last_report.problem and submitted_dose.action == "add"
    if (
        is_repeat
        and last_report
        and last_report.dose
        and not has_same_facts(last_report.dose.vaccination, submitted_dose.dose.vaccination)
    ):
        return DoseResult(
            index, "failed", "an earlier entry reports this dose with other details", BAD_ENTRY.code
        )
    return None


async def _apply(
    registry: DoseRegistry, batch: Sequence[SubmittedDose], index: int, in_chart: bool
) -> DoseResult:
    submitted_dose = batch[index]
    if submitted_dose.problem or submitted_dose.dose is None:
        return await _exclude(registry, batch, index)
    if _is_retracted(registry, batch, index):
        return DoseResult(index, "skipped", "a later entry retracts this dose", BAD_ENTRY.code)
    action = _action(registry, batch, index)
    previous_dose = await registry.find(submitted_dose.dose, by_order=action != "add")
    try:
        dose, is_new = await registry.certify(submitted_dose.dose, action)
    except Refused as error:
        if error.code not in DOSE_ERRORS:
            raise
        return DoseResult(index, "skipped", error.words, error.code)
    await chart_entries.file_dose(registry.context.database, dose, previous_dose, is_requested=in_chart)
    description = f"{dose.vaccination.label} of {dose.vaccination.day}"
    if is_new:
        return DoseResult(index, "certified", f"The dose against {description} is certified.")
    return DoseResult(index, "unchanged", f"The dose against {description} was already certified.")


async def _exclude(registry: DoseRegistry, batch: Sequence[SubmittedDose], index: int) -> DoseResult:
    """Handle a submitted dose that cannot be certified. It is skipped, and its existing certificate is revoked if the
    sender retracts the dose without a replacement.
    """
    submitted_dose = batch[index]
    dose = (
        submitted_dose.dose
        if submitted_dose.retracts and submitted_dose.dose and submitted_dose.dose.vaccination.codes
        else None
    )
    stored_dose = None if dose is None else await registry.find(dose, by_order=True)
    retracted_dose = SubmittedDose(stored_dose or dose)
    if any(
        not other_dose.problem
        and _is_same_dose(registry, other_dose, retracted_dose)
        and not _is_retracted(registry, batch, other_index)
        for other_index, other_dose in enumerate(batch)
    ):
        return DoseResult(index, "unchanged", "Another entry replaces this record.")
    if stored_dose is not None:
        await chart_entries.retract_dose(registry.context.database, stored_dose)
    if stored_dose is None or stored_dose.state == "revoked":
        return DoseResult(index, "skipped", submitted_dose.problem, BAD_ENTRY.code)
    if stored_dose.state == "awaiting":
        await registry.discard(stored_dose)
        return DoseResult(index, "skipped", submitted_dose.problem, BAD_ENTRY.code)
    if REVOKE not in registry.context.caller.permissions:
        await registry.flag(stored_dose)
        explanation = (
            f"{submitted_dose.problem}. Its certificate is still valid, "
            "because the sender lacks the permission to revoke it"
        )
        return DoseResult(index, "skipped", explanation, BAD_ENTRY.code)
    await registry.revoke(stored_dose)
    return DoseResult(index, "revoked", "The dose's certificate and its health cards are revoked.")


def _action(registry: DoseRegistry, batch: Sequence[SubmittedDose], index: int) -> Action:
    """Return the action for a submitted dose. Deleting and re-adding a dose in one submission counts as a
    correction.
    """
    submitted_dose = batch[index]
    is_replacement = any(
        other_dose.retracts and _is_same_dose(registry, other_dose, submitted_dose) for other_dose in batch
    )
    return (
        "correct" if is_replacement and not _is_retracted(registry, batch, index) else submitted_dose.action
    )


def _is_retracted(registry: DoseRegistry, batch: Sequence[SubmittedDose], index: int) -> bool:
    """Return whether a later entry retracts this dose. Retractions with a different order number are ignored."""
    submitted_dose = batch[index]
    later_retractions = (
        other_dose.dose
        for other_dose in batch[index + 1 :]
        if other_dose.retracts and _is_same_dose(registry, other_dose, submitted_dose)
    )
    order = submitted_dose.dose.order if submitted_dose.dose else ""
    return any(not order or dose.order in ("", order) for dose in later_retractions if dose)


def _is_same_dose(registry: DoseRegistry, first_dose: SubmittedDose, second_dose: SubmittedDose) -> bool:
    if (
        first_dose.dose is None
        or second_dose.dose is None
        or not (first_dose.dose.vaccination.codes and second_dose.dose.vaccination.codes)
    ):
        return False
    return registry.id_of(first_dose.dose) == registry.id_of(second_dose.dose)
