"""The privacy hooks of the devices store. Every row that identifies a patient has a patient column."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.devices.database import alerts, device_names, schema
from consilium.applications.devices.database.owner import owner_of
from consilium.applications.devices.database.reading_rows import details_of
from consilium.applications.devices.workflows.hub import disclosure_of
from consilium.client import Disclosure
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's devices, monitoring plans, alerts and readings, including the rejected readings."""
    for row in transaction.rows_of(schema.HOLDERS, patient):
        yield "devices", {"names": device_names.names_of(transaction, row.device), "since_ms": row.since_ms}
    for row in transaction.rows_of(schema.WATCHES, patient):
        for plan in transaction.execute(schema.PLANS.select().where(schema.PLANS.c.plan == row.plan)).all():
            yield "plans", {"plan": transaction.unpack(plan.details, alerts.Plan), "since_ms": row.since_ms}
    yield from (("alerts", alert) for alert in alerts.of_patient(transaction, patient))
    for row in transaction.rows_of(schema.READINGS, patient):
        yield "readings", {"reading": details_of(transaction, row).reading, "rejected": row.code}


def account(transaction: DatabaseTransaction, patient: bytes) -> Iterator[Disclosure]:
    """Yield a disclosure, for the patient's accounting of disclosures, for each alert that a responder outside this
    institution has acknowledged.
    """
    owner = owner_of(transaction)
    for alert in alerts.of_patient(transaction, patient):
        if owner is not None and alert.answered_by is not None and alert.answered_by != owner.who:
            yield disclosure_of(alert.id, alert.answered_by)


PRIVACY = PrivacyHooks(erase=None, export=export, account=account)
