"""Bring the doses that were filed in patients' charts to the vaccinator's worklist."""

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
"""The time after which every gateway's copy of a chart includes a change. Until then, the chart is read again."""
UNREADABLE: Final = frozenset({"gateway.denied", "gateway.out_of_scope", "erasure.erased"})


async def read_changed(registry: DoseRegistry) -> int:
    """Read the charts with the newest changes, and return the number of changed charts that are still unread."""
    context, now_ms = registry.context, registry.session.clock_ms
    changed = await registry.store.run(
        lambda opened: filings.changed(opened, IMMUNIZATION, CHANGED_CHARTS_MAX)
    )
    visible = await context.visible({one.account for one in changed})
    readable = [one for one in changed if one.account in visible]

    reading = asyncio.Semaphore(CONCURRENT_CHARTS_MAX)

    async def read_one(chart: filings.ChangedChart) -> bool:
        try:
            async with reading, registry.locked(chart.account):
                await read(registry, chart.account)
        except Refused as error:
            if error.code not in UNREADABLE:
                raise
            return False
        if chart.changed_ms + SETTLED_MS < now_ms:
            await registry.store.run(lambda opened: filings.clear(opened, IMMUNIZATION, chart), write=True)
        return True

    return len(readable) - sum(await asyncio.gather(*map(read_one, readable[:CHARTS_PER_REQUEST])))


async def read(registry: DoseRegistry, account: bytes) -> list[Dose]:
    """Update a patient's stored doses from their chart, under the patient's lock. Return the certifiable doses."""
    context, session = registry.context, registry.session
    resources = await context.chart(account, "Patient", IMMUNIZATION)
    own = did_of_identity(session.chain_id, session.identity)
    filed = [one for one in resources if one["resourceType"] == IMMUNIZATION and _author(one) == own]
    patient = _patient_in(resources, own)
    drugs, today = await terminology_of(context.database), await client.last_day(session)
    found = await asyncio.to_thread(_certifiable, account, patient, filed, drugs, today)
    await registry.store.run(partial(_merge, account, found, session.clock_ms), write=True)
    return found


async def patient_of(registry: DoseRegistry, account: bytes) -> dict[str, Any]:
    """Read a patient's Patient resource through the gate."""
    own = did_of_identity(registry.session.chain_id, registry.session.identity)
    return _patient_in(await registry.context.chart(account, "Patient"), own)


def _patient_in(resources: Sequence[dict[str, Any]], own: str) -> dict[str, Any]:
    """Return a chart's Patient resource, preferring the one that the institution with the DID `own` wrote."""
    patients = [one for one in resources if one["resourceType"] == "Patient"]
    return next(
        (one for one in patients if _author(one) == own), next(iter(patients), {"resourceType": "Patient"})
    )


def _author(resource: dict[str, Any]) -> object:
    return resource.get("meta", {}).get("source")


def _certifiable(
    account: bytes,
    patient: dict[str, Any],
    filed: list[dict[str, Any]],
    drugs: terminology.Tables,
    today: date,
) -> list[Dose]:
    found = []
    for immunization in filed:
        try:
            with strict.collect():  # The chart keeps the fields that a certificate omits.
                vaccination, name = fhir.read_dose(immunization, patient, drugs)
            entry.require_plausible(vaccination, today)
        except Refused:
            continue  # A refusal, a historical record or an incomplete one awaits no certificate.
        found.append(Dose(account, vaccination, name, source=f"{IMMUNIZATION}/{immunization['id']}"))
    return found


def _merge(account: bytes, found: Sequence[Dose], now_ms: int, transaction: DatabaseTransaction) -> None:
    def id_of(dose: Dose) -> bytes:
        return doses.id_of(transaction.database, account, dose.vaccination)

    filed = {id_of(one): one for one in found}
    for stored in doses.of_patient(transaction, account):
        current = filed.pop(id_of(stored), None)
        if not stored.source and (current is None or stored.is_outdated):
            continue
        is_same = current is not None and has_same_facts(stored.vaccination, current.vaccination)
        if current is not None and (
            stored.state == "awaiting" or (stored.state == "revoked" and not is_same)
        ):
            updated = replace(current, order=stored.order, changed_ms=stored.changed_ms)
        elif stored.state == "awaiting":
            doses.delete(transaction, stored)
            continue
        else:
            updated = replace(stored, source=(current or stored).source, is_outdated=not is_same)
        if updated != stored:
            doses.put(transaction, updated)
    for new in filed.values():
        doses.put(transaction, replace(new, changed_ms=now_ms))
