"""Serve a patient's request for their vouchers, and export their payout data for privacy requests."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from consilium.appkit import PatientCall, PatientRequest, PrivacyHooks
from consilium.applications.datasets.database import store
from consilium.applications.datasets.model.payouts import Earnings
from consilium.database import DatabaseTransaction


def earnings(transaction: DatabaseTransaction, request: PatientRequest) -> Earnings:
    """Return the patient's vouchers. Anyone who has a code can spend it, so a delegate receives none."""
    if request.capacity == "delegate":
        return Earnings(request.is_registered, 0, [])
    payments = store.payments_of(transaction, request.patient)
    funded_payments = [payment for payment, is_funded in payments if is_funded]
    pending_count = len(store.orders_of(transaction, request.patient)) + len(payments) - len(funded_payments)
    return Earnings(request.is_registered, pending_count, funded_payments)


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's unpaid sales and payments, without the vouchers' codes."""
    for order_id in sorted(store.orders_of(transaction, patient)):
        yield "unpaid sales", {"order": order_id}
    for payment, _ in store.payments_of(transaction, patient):
        yield (
            "payments",
            {"currency": payment.currency, "minor_units": payment.units, "paid_ms": payment.paid_ms},
        )


CALLS: Final = {
    "earnings": PatientCall(earnings, has_patient_data=lambda result: bool(result.pending or result.payments))
}
PRIVACY: Final = PrivacyHooks(erase=None, export=export, account=None)
