"""The calls with which a patient receives prescriptions and sends them to a pharmacy (`appkit.patient_calls`).

A representative receives only what they could read in the chart. A guardian therefore gets the prescriptions that are
not confidential, and a delegate gets none. Either can send a prescription whose code they have.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final

import msgspec

from consilium.appkit import PatientCall, PatientRequest, filing
from consilium.applications.prescription import contract
from consilium.applications.prescription.database import deliveries, restrictions
from consilium.applications.prescription.errors import BAD_PERMIT, TOO_MANY_ORDERS
from consilium.applications.prescription.model import permits, slip as slips
from consilium.applications.prescription.model.delivery import (
    Inbox,
    NewOrder,
    OrderId,
    OrderStatus,
    PharmacyOrder,
    reference_of,
)
from consilium.applications.prescription.workflows import chart_entries
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Refused

UNACCEPTED_ORDERS_MAX: Final = 50
"""The maximum number of one patient's orders that a pharmacy stores without having accepted them."""
OPERATIONS_MAX: Final = 2_048
"""The maximum number of earlier operations on a prescription that is ordered."""

Code = Annotated[str, msgspec.Meta(max_length=slips.CODE_TEXT_CHARS_MAX)]


def inbox(transaction: DatabaseTransaction, request: PatientRequest) -> Inbox:
    """Return the prescriptions and orders that the caller may see. After the patient's death, there are none."""
    if request.death_ms is not None and request.death_ms <= request.time_ms:
        return Inbox([], [])
    has_declined = filing.has_declined(transaction, request.patient, "MedicationRequest")
    prescriptions = [
        msgspec.structs.replace(
            delivery.prescription, is_ordinary=not (delivery.is_confidential or has_declined)
        )
        for delivery in deliveries.delivered_to(transaction, request.patient)
        if _may_see(transaction, request, is_confidential=delivery.is_confidential)
    ]
    orders = [
        OrderStatus(order.id, reference_of(slips.read(order.view)), order.state, order.number, order.reason)
        for order in _visible_orders(transaction, request)
    ]
    return Inbox(prescriptions, orders)


def remove(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Delete the issuer's copy of a prescription's code, which only the patient can do."""
    if request.signer != request.patient:
        raise Refused("representation.not_the_patient", request.patient.hex())
    deliveries.remove(transaction, request.patient, slips.read(request.value))


def cancel(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Ask the issuer's gateway to cancel a delivered prescription, so that no transaction names the patient."""
    slip = slips.read(request.value)
    delivered = deliveries.delivered_to(transaction, request.patient)
    if all(delivery.prescription.code != slip.code for delivery in delivered):
        raise contract.UNKNOWN("this institution keeps no such prescription for the patient")
    order_id = chart_entries.order_id(slip)
    restrictions.request(
        transaction,
        restrictions.Restriction(request.patient, order_id, "end", request.time_ms, is_by_patient=True),
    )


def send(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Store an order. The pharmacy checks its permit on the ledger when it next opens its worklist."""
    new_order: NewOrder = request.value
    permit = permits.read(new_order.permit.encode())
    earlier_order = deliveries.get_order(transaction, permit.view)
    if earlier_order is not None and earlier_order.id == new_order.id:
        return
    if earlier_order is not None and earlier_order.is_open and earlier_order.patient != request.patient:
        raise contract.WITH_A_PHARMACY("it has already been sent to this pharmacy")
    stored_orders = deliveries.orders_of(transaction, request.patient)
    if sum(order.parts_left is None for order in stored_orders) >= UNACCEPTED_ORDERS_MAX:
        raise TOO_MANY_ORDERS(f"the limit is {UNACCEPTED_ORDERS_MAX}")
    order = PharmacyOrder(
        id=new_order.id,
        view=permit.view.code,
        patient=request.patient,
        sender=request.signer,
        sent_ms=request.time_ms,
        state="sent",
        number=_operation_count(permit),
        permit=new_order.permit,
        allergies=new_order.allergies,
        chart=new_order.chart,
        stop=new_order.stop,
    )
    deliveries.put_order(transaction, order)


def withdraw(transaction: DatabaseTransaction, request: PatientRequest) -> None:
    """Withdraw an order and delete its attachment. The pharmacy's gateway then releases the prescription."""
    for order in _visible_orders(transaction, request):
        if order.id == request.value and order.is_open:
            deliveries.put_order(transaction, order.ended("withdrawn", order.number))


def _may_see(transaction: DatabaseTransaction, request: PatientRequest, *, is_confidential: bool) -> bool:
    if request.capacity != "guardian":
        return request.capacity == "patient"
    return not is_confidential and not filing.has_declined(transaction, request.patient, "MedicationRequest")


def _visible_orders(transaction: DatabaseTransaction, request: PatientRequest) -> list[PharmacyOrder]:
    return [
        order
        for order in deliveries.orders_of(transaction, request.patient)
        if order.sender == request.signer
        or _may_see(transaction, request, is_confidential=order.is_confidential)
    ]


def _operation_count(permit: permits.Permit) -> int:
    """Return how many operations the prescription had when a permit was signed. Raises `prescription.bad_permit`."""
    for number in range(OPERATIONS_MAX):
        if permit.view.place(number + 1) == permit.claim.body.next:
            return number
    raise BAD_PERMIT("its claim is for another prescription")


CALLS: Final[Mapping[str, PatientCall]] = {
    "inbox": PatientCall(inbox, has_patient_data=lambda result: bool(result.prescriptions or result.orders)),
    "cancel": PatientCall(cancel, Code, is_write=True),
    "remove": PatientCall(remove, Code, is_write=True),
    "send": PatientCall(send, NewOrder, is_write=True),
    "withdraw": PatientCall(withdraw, OrderId, is_write=True),
}
