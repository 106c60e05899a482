"""The privacy hooks of the saved slips. They reach the prescriptions that name the patient's id on the ledger."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.prescription.database.tables import SlipTables
from consilium.client import Disclosure
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the last known state of each prescription, without the code that opens it."""
    slips = SlipTables(transaction).of_patient(patient)
    return (("prescriptions", kept.seen) for _, kept in slips if kept.seen is not None)


def account(transaction: DatabaseTransaction, patient: bytes) -> Iterator[Disclosure]:
    """Yield the pharmacies that were last seen to hold or to have dispensed each prescription."""
    for key, kept in SlipTables(transaction).of_patient(patient):
        for pharmacy in filter(None, (kept.seen.pharmacy, kept.seen.gave_last) if kept.seen else ()):
            yield Disclosure("prescription", key, bytes.fromhex(pharmacy), "TREAT")


PRIVACY = PrivacyHooks(erase=None, export=export, account=account)
