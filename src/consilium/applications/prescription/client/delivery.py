"""Receive prescriptions and send them to a pharmacy, as a patient or representative. Nothing here is a transaction."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.applications.prescription.model import permits
from consilium.applications.prescription.model.delivery import Inbox, NewOrder, SharedChart
from consilium.client import PatientChannel, Session, new_id

APPLICATION: Final = "prescription"


async def inbox(session: Session, institution: bytes, patient: bytes | None = None) -> Inbox:
    """Fetch the prescriptions that an institution has issued to a patient, and the patient's orders there.

    Args:
        institution: The id of the practice or pharmacy.
        patient: The patient, if the session is a representative's.

    Returns:
        The prescriptions with their codes, and the orders with their states.

    Raises:
        Refused: `representation.not_appointed`, `erasure.erased`, `identity.*`, `rpc.*`.
    """
    channel = await PatientChannel.open(session, APPLICATION, institution, patient)
    return msgspec.json.decode(await channel.call("inbox"), type=Inbox)


async def send(
    session: Session,
    pharmacy: bytes,
    permit: permits.Permit,
    *,
    allergies: Sequence[str] | None = None,
    chart: SharedChart | None = None,
    patient: bytes | None = None,
) -> str:
    """Put a prescription on a pharmacy's worklist.

    Args:
        pharmacy: The pharmacy's id.
        permit: The permit that `allow` has signed for this pharmacy.
        allergies: The patient's allergies for the pharmacist, or None to share nothing.
        chart: The allergens and current medicines against which the pharmacy checks the prescription.
        patient: The patient, if the session is a representative's.

    Returns:
        The order's id.

    Raises:
        Refused: `prescription.too_many_orders`, `prescription.with_a_pharmacy`, `death.in_effect`, and as `inbox`.
    """
    channel = await PatientChannel.open(session, APPLICATION, pharmacy, patient)
    order = NewOrder(
        new_id().hex(), permits.write(permit).decode(), None if allergies is None else tuple(allergies), chart
    )
    await channel.call("send", order)
    return order.id


async def withdraw(session: Session, pharmacy: bytes, order_id: str, patient: bytes | None = None) -> None:
    """Withdraw an order, so that the pharmacy releases the prescription. Repeating this changes nothing.

    Args:
        pharmacy: The pharmacy's id.
        order_id: The id that `send` or `inbox` returned.
        patient: The patient, if the session is a representative's.

    Raises:
        Refused: `death.in_effect`, and as `inbox`.
    """
    channel = await PatientChannel.open(session, APPLICATION, pharmacy, patient)
    await channel.call("withdraw", order_id)
