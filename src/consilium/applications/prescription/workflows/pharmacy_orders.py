"""A pharmacy's work on the orders that patients have sent: it accepts them, prepares them, or returns them.

The pharmacy claims an order when its staff open the worklist. If it claimed an order on arrival, the claim would follow
the patient's own visit to the portal on the ledger, and other members could link the two.
"""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from consilium.appkit import ItemId, JobItems, LazyStore, Report
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.model import permits, slip as slips
from consilium.applications.prescription.model.delivery import OrderState, PharmacyOrder, ReturnReason
from consilium.applications.prescription.model.document import account_of
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.workflows import delivery
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.applications.prescription.workflows.slip_store import SCHEMA_MODULE, SlipStore
from consilium.client import Session, is_erased, new_id, notify
from consilium.contracts.api import identity
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from consilium.database import Database, DatabaseTransaction

ORDERS_PER_ROUND_MAX: Final = 20
LOCK_TIMEOUT_S: Final = 30.0
CATCH_UP_MS: Final = 60_000
"""Once the pharmacy's node has a block that is this much newer than an order, it also has the prescription."""
_FINAL_ERRORS: Final = ("prescription.", "carried.", "erasure.")
"""The prefixes of the error codes after which another attempt to claim an order cannot succeed."""

_log = structlog.get_logger("consilium.prescription")


@dataclass(frozen=True, slots=True)
class PharmacyOrders:
    """The orders in a pharmacy's database."""

    database: Database
    store: LazyStore
    dispensing_point: DispensingPoint

    @classmethod
    def at(cls, session: Session, database: Database) -> PharmacyOrders:
        """Open the orders of the institution that `session` signs for."""
        dispensing_point = DispensingPoint(session, SlipStore(database), Report(as_json=True))
        return cls(database, LazyStore(database, SCHEMA_MODULE), dispensing_point)

    @property
    def _session(self) -> Session:
        return self.dispensing_point.session

    async def find(self, *prescriptions: View) -> list[PharmacyOrder | None]:
        """Return each prescription's open order, or None where it has none."""
        from consilium.applications.prescription.database import deliveries

        orders = await self.store.run(
            lambda transaction: [deliveries.get_order(transaction, slip) for slip in prescriptions]
        )
        return [order if order is not None and order.is_open else None for order in orders]

    async def own_order(self, status: SlipStatus) -> PharmacyOrder | None:
        """Return a prescription's open order if it was sent for the patient whom the prescription names.

        A patient can order another person's prescription, and her attachment must not be shown as that person's.
        """
        (order,) = await self.find(status.slip)
        account = None if status.text is None else account_of(status.text.prescription.patient)
        return order if order is not None and order.patient == account else None

    async def accept_new(self) -> None:
        """Claim the prescriptions of the oldest new orders. An order that cannot be claimed is returned."""
        if not await self._orders_in_state("sent"):
            return
        async with self._exclusive():
            for order in await self._orders_in_state("sent"):
                try:
                    await self._accept(order)
                except Refused as refusal:  # The order stays new, and the worklist still shows the others.
                    _log.warning("prescription.order_not_accepted", code=refusal.code)

    async def release_withdrawn(self) -> None:
        """Release withdrawn orders before a request lists the others. The background job reports those that fail."""
        for order in await self._orders_in_state("withdrawn"):
            try:
                await self._release(order)
            except Refused as refusal:
                _log.warning("prescription.order_not_released", code=refusal.code)

    async def release_in_job(self, job_items: JobItems) -> None:
        """Release the prescriptions whose orders the patients have withdrawn, and delete those orders."""
        await job_items.for_each(
            await self._orders_in_state("withdrawn"),
            self._release,
            lambda order: ItemId(order.id, order.patient),
        )

    async def _release(self, order: PharmacyOrder) -> None:
        async with self._exclusive():
            if order not in await self._orders_in_state("withdrawn"):
                return  # A request has released it meanwhile.
            try:
                await self._release_if_held(slips.read(order.view))
            except Refused as refusal:
                # An earlier attempt may have released it after its timeout.
                if refusal.code not in (contract.UNKNOWN.code, contract.NOT_THE_HOLDER.code):
                    raise
            await delivery.replace_order(self.store, order, None)

    async def mark_ready(self, status: SlipStatus) -> None:
        """Tell the patient that a prescription can be collected. Raises Refused `prescription.not_the_holder`."""
        if status.state.pharmacy != self._session.identity:
            raise contract.NOT_THE_HOLDER()
        if status.state.stopped:
            raise contract.ON_HOLD()
        order = await self._order_for_held(status)
        if order is None or order.state == "ready":
            return
        await delivery.replace_order(self.store, order, replace(order, state="ready"))
        # The institution that enrolled a person sends their notifications. Any other than these two would learn from
        # one that the person has a prescription at this pharmacy.
        recipient = await self._session.state(identity.IDENTITIES, order.sender)
        if recipient is not None and recipient.sponsor in (status.state.clinic, self._session.identity):
            await notify(self._session, order.sender, representatives=False)

    async def set_return_reason(self, status: SlipStatus, reason: ReturnReason) -> None:
        """Store the reason that the patient will see once the pharmacy has released a prescription."""
        is_held = status.state.pharmacy == self._session.identity
        if reason and is_held and (order := await self._order_for_held(status)) is not None:
            await delivery.replace_order(self.store, order, replace(order, reason=reason))

    async def _accept(self, order: PharmacyOrder) -> None:
        permit, number = permits.read(order.permit.encode()), order.number
        may_be_behind = await self._session.tip_ms() < order.sent_ms + CATCH_UP_MS
        try:
            status = await self.dispensing_point.resume(permit.view) or await client.look(
                self._session, permit.view
            )
            if status.state.pharmacy != self._session.identity:
                number = status.number
                await self.dispensing_point.act(
                    order.view, lambda _, keep: client.claim(self._session, permit, keep=keep)
                )
            status = await client.show(self._session, permit.view)
        except Refused as refusal:
            if not refusal.code.startswith(_FINAL_ERRORS) or (
                may_be_behind and refusal.code == contract.UNKNOWN.code
            ):
                raise
            returned_order = replace(order.ended("returned", number), reason="unavailable")
            await delivery.replace_order(self.store, order, returned_order)
        else:
            await self.dispensing_point.save(status)
            await delivery.replace_order(self.store, order, await _accepted(order, status))

    async def _release_if_held(self, slip: View) -> None:
        if (await client.look(self._session, slip)).state.pharmacy == self._session.identity:
            await self.dispensing_point.act(
                slip.code, lambda status, _: client.release(self._session, status)
            )

    async def _order_for_held(self, status: SlipStatus) -> PharmacyOrder | None:
        """Return the accepted order of a held prescription, or None if there is no account to tell about it.

        If the patient has shown the code instead of sending an order, one is created for the prescription's account.
        """
        from consilium.applications.prescription.database import deliveries

        (order,) = await self.find(status.slip)
        if order is None:
            patient = None if status.text is None else account_of(status.text.prescription.patient)
            if patient is None or await is_erased(self._session, patient):
                return None
            order = PharmacyOrder(
                id=new_id().hex(),
                view=status.slip.view.code,
                patient=patient,
                sender=patient,
                sent_ms=self._session.clock_ms,
                state="sent",
                number=status.number,
            )
        if order.state != "sent":
            return order
        accepted_order = await _accepted(order, status)
        await self.store.run(
            lambda transaction: deliveries.put_order(transaction, accepted_order), write=True
        )
        return accepted_order

    async def _orders_in_state(self, state: OrderState) -> list[PharmacyOrder]:
        def read(transaction: DatabaseTransaction) -> list[PharmacyOrder]:
            from consilium.applications.prescription.database import deliveries

            return deliveries.orders_in_state(transaction, state, ORDERS_PER_ROUND_MAX)

        return await self.store.run(read)

    def _exclusive(self) -> AbstractAsyncContextManager[None]:
        return self.database.exclusive("prescription-orders", LOCK_TIMEOUT_S)


async def _accepted(order: PharmacyOrder, status: SlipStatus) -> PharmacyOrder:
    prescription = None if status.text is None else status.text.prescription
    return replace(
        order,
        state="accepted",
        number=status.number,
        permit="",
        parts_left=status.state.left,
        is_confidential=prescription is None or await delivery.is_confidential(prescription),
    )
