"""Keep an institution's deliveries and orders consistent with a prescription's state on the ledger."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from consilium.appkit import LazyStore, filing, sensitivity
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.model.delivery import DeliveredPrescription, Delivery, PharmacyOrder
from consilium.applications.prescription.model.document import Prescription, account_of
from consilium.applications.prescription.model.slip import Slip
from consilium.applications.prescription.workflows.dispense_entries import is_declined

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


async def is_confidential(prescription: Prescription) -> bool:
    """Return whether a guardian could not read a prescription in the chart, because it is sensitive or not filed."""
    return await asyncio.to_thread(
        lambda: is_declined(prescription) or bool(sensitivity.categories_of(prescription.bundle))
    )


async def deliver(store: LazyStore, institution: bytes, status: SlipStatus) -> None:
    """Store the code of an open prescription that this institution has issued, for the account that it names."""
    from consilium.applications.prescription.database import deliveries

    signed_text, is_open = status.text, status.state.state in ("issued", "claimed")
    if signed_text is None or signed_text.clinic != institution or not is_open:
        return
    patient = account_of(signed_text.prescription.patient)
    if patient is None or not isinstance(status.slip, Slip):
        return
    if await store.run(lambda transaction: deliveries.is_delivered(transaction, status.slip)):
        return
    has_declined = await store.run(
        lambda transaction: filing.has_declined(transaction, patient, "MedicationRequest")
    )
    delivery = Delivery(
        DeliveredPrescription(status.slip.code, signed_text.prescription.medicine, signed_text.signed_ms),
        has_declined or await is_confidential(signed_text.prescription),
    )
    await store.run(
        lambda transaction: deliveries.add(transaction, patient, delivery, signed_text.limits.until_ms),
        write=True,
    )


async def close_order(store: LazyStore, pharmacy: bytes, status: SlipStatus) -> None:
    """Delete an order that the pharmacy has dispensed, or mark it as returned if the pharmacy has given it up."""
    from consilium.applications.prescription.database import deliveries

    order = await store.run(lambda transaction: deliveries.get_order(transaction, status.slip))
    if order is None or not order.is_open or status.number <= order.number:
        return
    last_dispensing, new_order = status.state.last, None
    has_dispensed = (
        last_dispensing is not None
        and last_dispensing.pharmacy == pharmacy
        and (
            status.state.pharmacy is None
            if order.parts_left is None
            else status.state.left < order.parts_left
        )
    )
    if not has_dispensed:
        if order.state == "sent" or status.state.pharmacy == pharmacy:
            return
        new_order = order.ended("returned", status.number)
    await replace_order(store, order, new_order)


async def replace_order(store: LazyStore, order: PharmacyOrder, new_order: PharmacyOrder | None) -> None:
    """Replace an order, or delete it if `new_order` is None, unless the patient has changed it meanwhile."""

    def write(transaction: DatabaseTransaction) -> None:
        from consilium.applications.prescription.database import deliveries

        deliveries.replace_order(transaction, order, new_order)

    await store.run(write, write=True)
