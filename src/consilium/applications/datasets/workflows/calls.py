"""The call with which a patient fetches their vouchers from an institution, and the store's privacy hooks."""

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
    funded = [one for one, is_funded in payments if is_funded]
    pending = len(store.orders_of(transaction, request.patient)) + len(payments) - len(funded)
    return Earnings(request.is_registered, pending, funded)


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the patient's unpaid sales and payments, without the vouchers' codes."""
    for order in sorted(store.orders_of(transaction, patient)):
        yield "unpaid sales", {"order": order}
    for one, _ in store.payments_of(transaction, patient):
        yield "payments", {"currency": one.currency, "minor_units": one.units, "paid_ms": one.paid_ms}


CALLS: Final = {"earnings": PatientCall(earnings)}
PRIVACY: Final = PrivacyHooks(erase=None, export=export, account=None)
