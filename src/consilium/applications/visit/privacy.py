"""The privacy hooks of the appointment store. An erasure finds every row by its patient column."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from consilium.appkit import PrivacyHooks
from consilium.applications.visit import database as store
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's appointments without their booking codes."""
    for appointment in store.of_patient(transaction, patient):
        yield "appointments", replace(appointment, token="")


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
