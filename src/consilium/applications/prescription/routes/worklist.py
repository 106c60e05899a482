"""The pharmacy's worklist for its own systems, and the job that ends withdrawn orders."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from consilium.appkit import Context, JobContext, JobItems, Request, Response
from consilium.applications.prescription.database import deliveries
from consilium.applications.prescription.routes import staff
from consilium.applications.prescription.workflows.pharmacy_orders import PharmacyOrders


class Token(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with a prescription's code, which travels in the body so that no URL or log contains it."""

    token: staff.Code


async def worklist(context: Context, request: Request) -> Response:
    """Accept the patients' new orders, and list the prescriptions that this pharmacy holds."""
    items = await staff.held(context.desk, staff.Nothing())
    return Response(items, patients=_accounts(item.account for item in items))


async def details(context: Context, request: Request) -> Response:
    """Return a prescription with the patient's date of birth, the prescriber, the shared lists and the alerts."""
    prescription = await staff.look(context.desk, staff.SlipRequest(request.value.token))
    return Response(prescription, patients=_accounts([prescription.account]))


async def maintain(context: JobContext) -> None:
    """Release the prescriptions of withdrawn orders, and delete expired deliveries and old orders."""
    pharmacy_orders, now_ms = PharmacyOrders.at(context.session, context.database), context.session.clock_ms
    await pharmacy_orders.release_in_job(JobItems(context, "prescription.orders"))
    await pharmacy_orders.store.run(lambda transaction: deliveries.sweep(transaction, now_ms), write=True)


def _accounts(hexadecimal_ids: Iterable[str | None]) -> list[bytes]:
    return [bytes.fromhex(account) for account in dict.fromkeys(hexadecimal_ids) if account]
