"""Certify the doses of one submission, which is a VXU message or a set of FHIR Immunizations about one patient.

If a dose is invalid, nothing changes. A dose that was refused, given elsewhere or deleted is a valid report, so it is
skipped and the others are certified.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal

from consilium.applications.vaccination.errors import BAD_ENTRY
from consilium.applications.vaccination.formats import validity
from consilium.applications.vaccination.model.dose import Dose, has_same_facts, is_same_name
from consilium.applications.vaccination.workflows import charts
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
class Item:
    """A submitted dose. `problem` says why it cannot be certified, and `retracts` that its sender takes it back."""

    dose: Dose | None
    problem: str = ""
    action: Action = "add"
    retracts: bool = False


@dataclass(frozen=True, slots=True)
class Result:
    """What happened to the item at `index`."""

    index: int
    outcome: Literal["certified", "unchanged", "revoked", "skipped", "failed"]
    text: str
    code: str = ""


async def mismatch(
    registry: DoseRegistry, account: bytes, items: Sequence[Item]
) -> Literal["name", "birthDate", ""]:
    """Return the element in which a submission's patient differs from the account's, or an empty text.

    The birth date is compared only if the caller may read the Patient resource.
    """
    stated = next((one.dose.vaccination for one in items if one.dose), None)
    known = (await registry.context.names([account])).get(account)
    if known is None or (stated is not None and not is_same_name(known, stated.name)):
        return "name"
    try:
        born = (await charts.patient_of(registry, account)).get("birthDate", "")
    except Refused as error:
        if error.code not in charts.UNREADABLE:
            raise
        return ""
    is_same = stated is None or born.startswith(stated.birth_date) or stated.birth_date.startswith(born)
    return "" if is_same else "birthDate"


async def process(registry: DoseRegistry, account: bytes, items: Sequence[Item]) -> list[Result]:
    """Certify a submission under the patient's lock. If it is invalid, return only the failed items' results."""
    if failures := [one for index in range(len(items)) if (one := await _check(registry, items, index))]:
        return failures
    if any(not one.problem for one in items):
        await registry.require_permit()
    results = [await _apply(registry, items, index) for index in range(len(items))]
    await registry.file_cards(account)
    return results


async def _check(registry: DoseRegistry, items: Sequence[Item], index: int) -> Result | None:
    item = items[index]
    if item.problem or item.dose is None:
        is_valid_report = validity.is_exclusion(item.problem)
        return None if is_valid_report else Result(index, "failed", item.problem, BAD_ENTRY.code)
    earlier = [one for one in items[:index] if _is_same_dose(registry, one, item)]
    try:
        await registry.check(item.dose, _action(registry, items, index))
    except Refused as error:
        if error.code not in DOSE_ERRORS:
            raise
        return Result(index, "failed", error.detail, error.code)
    last = earlier[-1] if earlier else None
    is_repeat = last is not None and not last.problem and item.action == "add"
    if is_repeat and last and last.dose and not has_same_facts(last.dose.vaccination, item.dose.vaccination):
        return Result(
            index, "failed", "an earlier entry reports this dose with other details", BAD_ENTRY.code
        )
    return None


async def _apply(registry: DoseRegistry, items: Sequence[Item], index: int) -> Result:
    item = items[index]
    if item.problem or item.dose is None:
        return await _exclude(registry, items, index)
    if _is_retracted(registry, items, index):
        return Result(index, "skipped", "a later entry retracts this dose", BAD_ENTRY.code)
    try:
        dose, is_new = await registry.certify(item.dose, _action(registry, items, index))
    except Refused as error:
        if error.code not in DOSE_ERRORS:
            raise
        return Result(index, "skipped", error.words, error.code)
    text = f"{dose.vaccination.about} of {dose.vaccination.day}"
    if is_new:
        return Result(index, "certified", f"The dose against {text} is certified.")
    return Result(index, "unchanged", f"The dose against {text} was already certified.")


async def _exclude(registry: DoseRegistry, items: Sequence[Item], index: int) -> Result:
    """Skip a dose. If its sender retracts it without a replacement and it is certified, revoke the certificate."""
    item = items[index]
    dose = item.dose if item.retracts and item.dose and item.dose.vaccination.codes else None
    stored = None if dose is None else await registry.find(dose, by_order=True)
    retracted = Item(stored or dose)
    if any(
        not one.problem and _is_same_dose(registry, one, retracted) and not _is_retracted(registry, items, at)
        for at, one in enumerate(items)
    ):
        return Result(index, "unchanged", "Another entry replaces this record.")
    if stored is None or stored.state == "revoked":
        return Result(index, "skipped", item.problem, BAD_ENTRY.code)
    if stored.state == "awaiting":
        await registry.discard(stored)
        return Result(index, "skipped", item.problem, BAD_ENTRY.code)
    if REVOKE not in registry.context.caller.permissions:
        await registry.flag(stored)
        text = f"{item.problem}. Its certificate is still valid, because the sender lacks the permission to revoke it"
        return Result(index, "skipped", text, BAD_ENTRY.code)
    await registry.revoke(stored)
    return Result(index, "revoked", "The dose's certificate and its health cards are revoked.")


def _action(registry: DoseRegistry, items: Sequence[Item], index: int) -> Action:
    """Return an item's action. To delete a dose and add it again in one submission is to correct it."""
    item = items[index]
    is_replacement = any(one.retracts and _is_same_dose(registry, one, item) for one in items)
    return "correct" if is_replacement and not _is_retracted(registry, items, index) else item.action


def _is_retracted(registry: DoseRegistry, items: Sequence[Item], index: int) -> bool:
    """Return whether a later item retracts this one. A retraction with another number concerns another record."""
    item = items[index]
    later = (one.dose for one in items[index + 1 :] if one.retracts and _is_same_dose(registry, one, item))
    order = item.dose.order if item.dose else ""
    return any(not order or dose.order in ("", order) for dose in later if dose)


def _is_same_dose(registry: DoseRegistry, one: Item, other: Item) -> bool:
    if (
        one.dose is None
        or other.dose is None
        or not (one.dose.vaccination.codes and other.dose.vaccination.codes)
    ):
        return False
    return registry.id_of(one.dose) == registry.id_of(other.dose)
