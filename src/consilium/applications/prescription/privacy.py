"""The privacy hooks of the saved slips. They cover only prescriptions that name the patient's id on the ledger."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.prescription.database import deliveries
from consilium.applications.prescription.database.schema import DRAFTS
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.model.draft import Draft
from consilium.client import Disclosure
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the last known state of each prescription, draft and order, without the code that opens it."""
    slips = SlipTables(transaction).of_patient(patient)
    yield from (
        ("prescriptions", stored_slip.seen) for _, stored_slip in slips if stored_slip.seen is not None
    )
    for row in transaction.rows_of(DRAFTS, patient):
        draft = transaction.unpack(row.draft, Draft)
        order_document = draft.text.prescription.bundle.decode(errors="replace")
        yield "drafts", {"state": draft.state, "prescriber": draft.text.doctor.hex(), "order": order_document}
    for order in deliveries.orders_of(transaction, patient):
        yield (
            "orders",
            {
                "state": order.state,
                "reason": order.reason,
                "sender": order.sender,
                "sent_ms": order.sent_ms,
                "allergies": order.allergies,
                "chart": order.chart,
                "stop": order.stop,
            },
        )


def account(transaction: DatabaseTransaction, patient: bytes) -> Iterator[Disclosure]:
    """Yield the pharmacies that were last seen to hold or to have dispensed each prescription."""
    for key, stored_slip in SlipTables(transaction).of_patient(patient):
        for pharmacy in filter(
            None, (stored_slip.seen.pharmacy, stored_slip.seen.gave_last) if stored_slip.seen else ()
        ):
            yield Disclosure("prescription", key, bytes.fromhex(pharmacy), "TREAT")


PRIVACY = PrivacyHooks(erase=None, export=export, account=account)
