"""Copy the doses in patients' charts to the vaccinator's worklist."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import date
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from consilium.appkit import terminology_of
from consilium.applications.vaccination import client
from consilium.applications.vaccination.database import doses
from consilium.applications.vaccination.database.schema import DOSES
from consilium.applications.vaccination.formats import fhir
from consilium.applications.vaccination.model import entry
from consilium.applications.vaccination.model.dose import Dose, has_same_facts
from consilium.applications.vaccination.workflows.registry import DoseRegistry
from consilium.client import did_of_identity
from consilium.database import DatabaseTransaction, filings
from consilium.formats import strict, terminology
from consilium.ledger.api import Refused

IMMUNIZATION: Final = "Immunization"
CHARTS_PER_REQUEST: Final = 20
CONCURRENT_CHARTS_MAX: Final = 4
CHANGED_CHARTS_MAX: Final = 500
SETTLED_MS: Final = 15_000
"""The delay after which every gateway's cached chart includes a change. Until it has passed, a changed chart is read
again.
"""
UNREADABLE: Final = frozenset(
    {"gateway.denied", "gateway.out_of_scope", "gateway.reason_required", "erasure.erased"}
)


async def read_changed(registry: DoseRegistry) -> int:
    """Read the charts with the newest changes, and return the number of changed charts that are still unread."""
    context, now_ms = registry.context, registry.session.clock_ms
    changed_charts = await registry.store.run(
        lambda transaction: filings.changed(transaction, IMMUNIZATION, CHANGED_CHARTS_MAX)
    )
    visible_accounts = await context.visible({chart.account for chart in changed_charts})
    readable_charts = [chart for chart in changed_charts if chart.account in visible_accounts]

    semaphore = asyncio.Semaphore(CONCURRENT_CHARTS_MAX)

    async def read_chart(chart: filings.ChangedChart) -> bool:
        try:
            async with semaphore, registry.locked(chart.account):
                await read(registry, chart.account)
        except Refused as error:
            if error.code not in UNREADABLE:
                raise
            return False
        if chart.changed_ms + SETTLED_MS < now_ms:
            await registry.store.run(
                lambda transaction: filings.clear(transaction, IMMUNIZATION, chart), write=True
            )
        return True

    return len(readable_charts) - sum(
        await asyncio.gather(*map(read_chart, readable_charts[:CHARTS_PER_REQUEST]))
    )


async def read(registry: DoseRegistry, account: bytes) -> list[Dose]:
    """Update a patient's stored doses from their chart, under the patient's lock. Return the certifiable doses."""
    context, session = registry.context, registry.session
    resources = await context.chart(account, "Patient", IMMUNIZATION, permitted_only=True)
    own_did = did_of_identity(session.chain_id, session.identity)
    immunizations = [
        resource
        for resource in resources
        if resource["resourceType"] == IMMUNIZATION and _author(resource) == own_did
    ]
    patient = _patient_in(resources, own_did)
    drugs, today = await terminology_of(context.database), await client.last_day(session)
    certifiable_doses = await asyncio.to_thread(
        _certifiable_doses, account, patient, immunizations, drugs, today
    )
    await registry.store.run(partial(_merge, account, certifiable_doses, session.clock_ms), write=True)
    return certifiable_doses


async def read_merged(registry: DoseRegistry, accounts: Sequence[bytes]) -> None:
    """Update the stored doses of each account from its own chart. Only the first chart must be readable."""
    for account in accounts:
        try:
            await read(registry, account)
        except Refused as error:
            if account == accounts[0] or error.code not in UNREADABLE:
                raise


def without_copies(stored_doses: Sequence[Dose]) -> list[Dose]:
    """List a dose once if several merged accounts have it. Each certificate stays, so that staff can revoke it."""
    listed_doses = [dose for dose in stored_doses if dose.state != "awaiting"]
    for dose in stored_doses:
        if dose.state == "awaiting" and not any(
            other.account != dose.account
            and other.state != "revoked"
            and (other.vaccination.day, other.vaccination.codes, other.vaccination.lot)
            == (dose.vaccination.day, dose.vaccination.codes, dose.vaccination.lot)
            for other in listed_doses
        ):
            listed_doses.append(dose)
    return listed_doses


async def patient_of(registry: DoseRegistry, account: bytes) -> dict[str, Any]:
    """Read a patient's Patient resource from their chart, subject to the gateway's access checks."""
    own_did = did_of_identity(registry.session.chain_id, registry.session.identity)
    return _patient_in(await registry.context.chart(account, "Patient", permitted_only=True), own_did)


def _patient_in(resources: Sequence[dict[str, Any]], own_did: str) -> dict[str, Any]:
    """Return a chart's Patient resource, preferring the one that the institution with the DID `own_did` wrote."""
    patients = [patient for patient in resources if patient["resourceType"] == "Patient"]
    return next(
        (patient for patient in patients if _author(patient) == own_did),
        next(iter(patients), {"resourceType": "Patient"}),
    )


def _author(resource: dict[str, Any]) -> object:
    return resource.get("meta", {}).get("source")


def _certifiable_doses(
    account: bytes,
    patient: dict[str, Any],
    immunizations: list[dict[str, Any]],
    drugs: terminology.Tables,
    today: date,
) -> list[Dose]:
    certifiable_doses = []
    for immunization in immunizations:
        try:
            with strict.collect():  # The chart keeps the fields that a certificate omits.
                vaccination, name = fhir.read_dose(immunization, patient, drugs)
            entry.require_plausible(vaccination, today)
        except Refused:
            continue  # A refused, historical or incomplete dose cannot be certified.
        certifiable_doses.append(
            Dose(account, vaccination, name, source=f"{IMMUNIZATION}/{immunization['id']}")
        )
    return certifiable_doses


def _merge(
    account: bytes, chart_doses: Sequence[Dose], now_ms: int, transaction: DatabaseTransaction
) -> None:
    def id_of(dose: Dose) -> bytes:
        return doses.id_of(transaction.database, account, dose.vaccination)

    if not transaction.admits(DOSES, transaction.database.patient_ref(account)):
        return
    unmatched_doses = {id_of(dose): dose for dose in chart_doses}
    for stored_dose in doses.of_patient(transaction, account):
        chart_dose = unmatched_doses.pop(id_of(stored_dose), None)
        if not stored_dose.source and (chart_dose is None or stored_dose.is_outdated):
            continue
        is_same = chart_dose is not None and has_same_facts(stored_dose.vaccination, chart_dose.vaccination)
        if chart_dose is not None and (
            stored_dose.state == "awaiting" or (stored_dose.state == "revoked" and not is_same)
        ):
            updated_dose = replace(chart_dose, order=stored_dose.order, changed_ms=stored_dose.changed_ms)
        elif stored_dose.state == "awaiting":
            doses.delete(transaction, stored_dose)
            continue
        else:
            updated_dose = replace(
                stored_dose, source=(chart_dose or stored_dose).source, is_outdated=not is_same
            )
        if updated_dose != stored_dose:
            doses.put(transaction, updated_dose)
    for new_dose in unmatched_doses.values():
        doses.put(transaction, replace(new_dose, changed_ms=now_ms))
