"""The tables of unpaid sales and of vouchers. A payout deletes the record of which patients were in which order."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import sqlalchemy as sa

from consilium.applications.datasets.model.payouts import Payment, Sale
from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.ledger.api import Refused

SCHEMA: Final = StoreSchema("datasets")
SALES: Final = SCHEMA.table(
    "sales",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of the order's id
    sa.Column("sale", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A sale names an order, and its patients have rows of their own.", until="the order is paid out"
    ),
)
MEMBERS: Final = SCHEMA.table(
    "members",
    sa.Column("sale", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("member", sa.LargeBinary, nullable=False),  # the patient's id and the order's id
    journaled=True,
)
PAYMENTS: Final = SCHEMA.table(
    "payments",
    sa.Column("key", sa.LargeBinary, primary_key=True),  # a keyed hash of the voucher's code
    patient_column(),
    sa.Column("is_funded", sa.Boolean, nullable=False, index=True),
    sa.Column("payment", sa.LargeBinary, nullable=False),
)


def add_members(transaction: DatabaseTransaction, order_id: bytes, patients: Iterable[bytes]) -> None:
    """Record the patients of a delivery. This is idempotent."""
    sale_key, rows = _sale_key(transaction, order_id), []
    transaction.insert_new(SALES, {"key": sale_key, "sale": transaction.pack(None, Sale(order_id))})
    for patient in transaction.without_erased(MEMBERS, patients):
        patient_ref = transaction.database.patient_ref(patient)
        rows.append(
            {
                "sale": sale_key,
                "patient": patient_ref,
                "member": transaction.pack(patient_ref, (patient, order_id)),
            }
        )
    transaction.insert_new(MEMBERS, rows)


def sales(transaction: DatabaseTransaction) -> list[Sale]:
    """Return the unpaid sales."""
    return [transaction.unpack(row.sale, Sale) for page in transaction.pages(SALES) for row in page]


def members_of(transaction: DatabaseTransaction, order_ids: Iterable[bytes]) -> dict[bytes, set[bytes]]:
    """Return the patients of each order."""
    return {
        order_id: {
            transaction.unpack(row.member, tuple[bytes, bytes])[0]
            for page in transaction.pages(MEMBERS, MEMBERS.c.sale == _sale_key(transaction, order_id))
            for row in page
        }
        for order_id in order_ids
    }


def orders_of(transaction: DatabaseTransaction, patient: bytes) -> list[bytes]:
    """Return the unpaid orders that contain a patient's data."""
    rows = transaction.rows_of(MEMBERS, patient)
    return [transaction.unpack(row.member, tuple[bytes, bytes])[1] for row in rows]


def mark_collected(transaction: DatabaseTransaction, order_id: bytes, time_ms: int) -> bool:
    """Reserve the patients' revenue share of an order for a payout. Return False if no delivery of the order was
    recorded.
    """
    update = SALES.update().where(SALES.c.key == _sale_key(transaction, order_id))
    return bool(
        transaction.execute(update.values(sale=transaction.pack(None, Sale(order_id, time_ms)))).rowcount
    )


def require_unreserved(transaction: DatabaseTransaction, order_ids: Sequence[bytes]) -> None:
    """Raise Refused `cli.bad_value` if an order's share is already reserved for a payout in the portal.

    Issuing voucher codes for that order would pay the share twice.
    """
    for sale in sales(transaction):
        if sale.order in order_ids and sale.collected_ms is not None:
            raise Refused(
                "cli.bad_value",
                f"the share of order {sale.order.hex()} is reserved for the portal: leave out --vouchers",
            )


def forget(transaction: DatabaseTransaction, order_ids: Iterable[bytes]) -> None:
    """Delete sales and their lists of patients."""
    for order_id in order_ids:
        sale_key = _sale_key(transaction, order_id)
        transaction.execute(MEMBERS.delete().where(MEMBERS.c.sale == sale_key))
        transaction.execute(SALES.delete().where(SALES.c.key == sale_key))


def settle(
    transaction: DatabaseTransaction, order_ids: Sequence[bytes], payments_by_patient: Mapping[bytes, Payment]
) -> None:
    """Replace these unpaid sales with one payment per patient, whose voucher is not on the ledger yet.

    Nothing changes if a concurrent payout has already settled one of the sales.
    """
    if not {sale.order for sale in sales(transaction)}.issuperset(order_ids):
        return
    forget(transaction, order_ids)
    rows = []
    for patient in transaction.without_erased(PAYMENTS, payments_by_patient):
        payment = payments_by_patient[patient]
        patient_ref, key = transaction.database.patient_ref(patient), _payment_key(transaction, payment)
        rows.append(
            {
                "key": key,
                "patient": patient_ref,
                "is_funded": False,
                "payment": transaction.pack(patient_ref, payment),
            }
        )
    transaction.insert(PAYMENTS, rows)


def unfunded(transaction: DatabaseTransaction, limit: int) -> list[Payment]:
    """Return payments whose vouchers may not be on the ledger yet, in an order that is unrelated to their patients."""
    query = PAYMENTS.select().where(~PAYMENTS.c.is_funded).order_by(PAYMENTS.c.key).limit(limit)
    return [transaction.unpack(row.payment, Payment) for row in transaction.execute(query).all()]


def mark_funded(transaction: DatabaseTransaction, payments: Iterable[Payment]) -> None:
    """Mark these payments as funded, which makes their vouchers visible to the patients."""
    keys = [_payment_key(transaction, payment) for payment in payments]
    transaction.execute(PAYMENTS.update().where(PAYMENTS.c.key.in_(keys)).values(is_funded=True))


def payments_of(transaction: DatabaseTransaction, patient: bytes) -> list[tuple[Payment, bool]]:
    """Return a patient's payments, newest first, and whether each is funded."""
    rows = transaction.rows_of(PAYMENTS, patient)
    payments = [(transaction.unpack(row.payment, Payment), bool(row.is_funded)) for row in rows]
    return sorted(payments, key=lambda pair: -pair[0].paid_ms)


def _sale_key(transaction: DatabaseTransaction, order_id: bytes) -> bytes:
    return transaction.database.lookup("datasets.sale", order_id.hex())


def _payment_key(transaction: DatabaseTransaction, payment: Payment) -> bytes:
    return transaction.database.lookup("datasets.payment", payment.code)
