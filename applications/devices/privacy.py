"""The privacy hooks of the devices store. Every row that identifies a patient has a patient column."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.devices.store import alerts, device_names, schema
from consilium.applications.devices.store.reading_rows import details_of
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's devices, monitoring plans, alerts and readings, including the rejected readings."""
    for row in transaction.rows_of(schema.HOLDERS, patient):
        yield "devices", {"names": device_names.names_of(transaction, row.device), "since_ms": row.since_ms}
    for row in transaction.rows_of(schema.WATCHES, patient):
        for plan in transaction.execute(schema.PLANS.select().where(schema.PLANS.c.plan == row.plan)).all():
            yield "plans", {"plan": transaction.unpack(plan.details, alerts.Plan), "since_ms": row.since_ms}
    yield from (("alerts", one) for one in alerts.of_patient(transaction, patient))
    for row in transaction.rows_of(schema.READINGS, patient):
        yield "readings", {"reading": details_of(transaction, row).reading, "rejected": row.code}


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
