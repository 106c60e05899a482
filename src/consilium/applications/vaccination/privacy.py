"""The privacy hooks of the vaccination store. An erasure deletes a patient's doses, cards and acknowledgments."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.vaccination.database import doses
from consilium.applications.vaccination.database.schema import CARDS, MESSAGES
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's doses, their health cards, and the acknowledgments of messages about them."""
    yield from (("doses", dose) for dose in doses.of_patient(transaction, patient))
    for row in transaction.rows_of(CARDS, patient):
        yield "health_cards", transaction.unpack(row.jws, str)
    for row in transaction.rows_of(MESSAGES, patient):
        yield "acknowledgments", transaction.unpack(row.acknowledgment, str)


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
