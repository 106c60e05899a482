"""The prescriptions that an issuer keeps for its patients, and the orders that a pharmacy has. All functions block."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.applications.prescription.database.schema import DELIVERIES, ORDERS
from consilium.applications.prescription.model import slip as slips
from consilium.applications.prescription.model.delivery import Delivery, OrderState, PharmacyOrder
from consilium.applications.prescription.model.slip import View
from consilium.contracts.api import DAY_MS
from consilium.database import DatabaseTransaction

KEPT_AFTER_EXPIRY_MS: Final = 30 * DAY_MS
ORDER_LIFETIME_MS: Final = 60 * DAY_MS


def is_delivered(transaction: DatabaseTransaction, slip: View) -> bool:
    """Return whether a prescription has been delivered, even if the patient has removed it since."""
    query = sa.select(DELIVERIES.c.key).where(DELIVERIES.c.key == _key(transaction, slip))
    return transaction.execute(query).first() is not None


def add(transaction: DatabaseTransaction, patient: bytes, delivery: Delivery, expiry_ms: int) -> None:
    """Store a prescription for its patient, unless it has been delivered before."""
    slip, patient_ref = slips.read(delivery.prescription.code), transaction.database.patient_ref(patient)
    if not is_delivered(transaction, slip):
        row = {
            "key": _key(transaction, slip),
            "patient": patient_ref,
            "until_ms": expiry_ms + KEPT_AFTER_EXPIRY_MS,
            "delivery": transaction.pack(patient_ref, delivery),
        }
        transaction.upsert(DELIVERIES, row)


def delivered_to(transaction: DatabaseTransaction, patient: bytes) -> list[Delivery]:
    """Return the deliveries that a patient has not removed, newest first."""
    deliveries = [
        transaction.unpack(row.delivery, Delivery)
        for row in transaction.rows_of(DELIVERIES, patient)
        if row.delivery is not None
    ]
    return sorted(deliveries, key=lambda delivery: delivery.prescription.issued_ms, reverse=True)


def remove(transaction: DatabaseTransaction, patient: bytes, slip: View) -> None:
    """Delete the code of a patient's prescription. The empty row prevents a second delivery."""
    conditions = (
        DELIVERIES.c.key == _key(transaction, slip),
        DELIVERIES.c.patient == transaction.database.patient_ref(patient),
    )
    transaction.execute(DELIVERIES.update().where(*conditions).values(delivery=None))


def get_order(transaction: DatabaseTransaction, slip: View) -> PharmacyOrder | None:
    """Return the order for a prescription, or None."""
    query = sa.select(ORDERS.c.details).where(ORDERS.c.key == _key(transaction, slip))
    packed_order = transaction.execute(query).scalar()
    return None if packed_order is None else transaction.unpack(packed_order, PharmacyOrder)


def put_order(transaction: DatabaseTransaction, order: PharmacyOrder) -> None:
    """Store an order under its patient's key, in place of any earlier order for the prescription."""
    patient_ref = transaction.database.patient_ref(order.patient)
    row = {
        "key": _key(transaction, slips.read(order.view)),
        "patient": patient_ref,
        "state": order.state,
        "sent_ms": order.sent_ms,
        "details": transaction.pack(patient_ref, order),
    }
    transaction.upsert(ORDERS, row)


def replace_order(
    transaction: DatabaseTransaction, order: PharmacyOrder, new_order: PharmacyOrder | None
) -> None:
    """Replace an order, or delete it if `new_order` is None. Do nothing if the order has changed since it was read."""
    slip = slips.read(order.view)
    if get_order(transaction, slip) != order:
        return
    if new_order is None:
        transaction.execute(ORDERS.delete().where(ORDERS.c.key == _key(transaction, slip)))
    else:
        put_order(transaction, new_order)


def orders_of(transaction: DatabaseTransaction, patient: bytes) -> list[PharmacyOrder]:
    """Return a patient's orders, oldest first."""
    orders = [transaction.unpack(row.details, PharmacyOrder) for row in transaction.rows_of(ORDERS, patient)]
    return sorted(orders, key=lambda order: (order.sent_ms, order.id))


def orders_in_state(transaction: DatabaseTransaction, state: OrderState, limit: int) -> list[PharmacyOrder]:
    """Return the oldest orders that have a state."""
    query = sa.select(ORDERS.c.details).where(ORDERS.c.state == state).order_by(ORDERS.c.sent_ms).limit(limit)
    return [
        transaction.unpack(packed_order, PharmacyOrder)
        for packed_order in transaction.execute(query).scalars().all()
    ]


def sweep(transaction: DatabaseTransaction, now_ms: int) -> None:
    """Delete the codes of expired prescriptions, and old orders."""
    transaction.execute(DELIVERIES.delete().where(DELIVERIES.c.until_ms <= now_ms))
    transaction.execute(ORDERS.delete().where(ORDERS.c.sent_ms <= now_ms - ORDER_LIFETIME_MS))


def _key(transaction: DatabaseTransaction, slip: View) -> bytes:
    return transaction.database.lookup("prescription.delivery", slip.view.secret)
