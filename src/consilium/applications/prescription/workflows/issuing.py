"""Issue the orders of one file or command, skipping those that the institution has already issued."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from consilium.appkit import Answer, filing
from consilium.applications.prescription import client, contract
from consilium.applications.prescription.client import SlipStatus, order_marks
from consilium.applications.prescription.client.order_marks import Review
from consilium.applications.prescription.client.submission import Keep
from consilium.applications.prescription.errors import BAD_DOCUMENT, BAD_MEMBER, DUPLICATE_ORDER
from consilium.applications.prescription.formats import fhir
from consilium.applications.prescription.formats.orders import Ordered
from consilium.applications.prescription.model.document import account_of, with_account
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.dispensing_point import DispensingPoint
from consilium.client import Session, Wallet, require_linkable
from consilium.ledger.api import Refused

ALREADY_ISSUED: Final = "already issued"
NO_SLIP: Final = bytes(32)
NOT_A_PATIENT_CODES: Final = frozenset({"identity.unknown", "records.not_a_patient"})


@contextmanager
def errors_naming_file(source: object) -> Iterator[None]:
    """Add the file's name to an error about its content, if `source` is a file."""
    try:
        yield
    except Refused as refusal:
        is_about_content = refusal.code in (BAD_DOCUMENT.code, BAD_MEMBER.code) or refusal.code.startswith(
            "bundle."
        )
        if isinstance(source, Path) and is_about_content:
            refusal.detail = f"{source}: {refusal.words}"
        raise


async def new_orders(
    session: Session,
    orders: Sequence[Ordered],
    replaces: View | None,
    review: Review,
    on_skipped: Callable[[fhir.Order], None],
) -> Sequence[Ordered]:
    """Check all orders before the first is issued, and return the new ones, so that an interrupted file can be resumed.

    Raises Refused `prescription.suspected_duplicate`, and `prescription.duplicate_order` if no order is new.
    """
    if len(orders) == 1 or replaces is not None:
        return orders
    unissued_orders, duplicate_errors, time_ms = [], [], await session.tip_ms()
    for order in orders:
        try:
            await order_marks.reserve(session, order.prescription, NO_SLIP, None, review, time_ms)
            unissued_orders.append(order)
        except Refused as refusal:
            if refusal.code != DUPLICATE_ORDER.code:
                raise
            duplicate_errors.append(refusal)
            on_skipped(fhir.Order(order.prescription, ALREADY_ISSUED, ()))
    if not unissued_orders:
        raise duplicate_errors[0]
    return unissued_orders


async def with_accounts(
    dispensing_point: DispensingPoint, orders: Sequence[Ordered], chart: bytes | None, replaces: View | None
) -> list[Ordered]:
    """Name the patient's account in the orders that name none. It is `chart`, the account with the order's record
    number, or the account of the replaced prescription if that has the same patient name.

    Raises Refused `erasure.erased`.
    """
    if chart is not None:
        try:
            await require_linkable(dispensing_point.session, chart)
        except Refused as refusal:
            if refusal.code not in NOT_A_PATIENT_CODES:
                raise
            chart = None  # A card has already said that no chart was checked.
    linked_orders = []
    for order in orders:
        account = account_of(order.prescription.patient) or chart
        if account is None:
            account = await dispensing_point.slips.account_with_number(order.prescription)
        if account is None and replaces is not None:
            account = await dispensing_point.slips.account_if_same_name(replaces, order.prescription)
        linked_orders.append(order._replace(prescription=with_account(order.prescription, account)))
    return linked_orders


async def issue(
    dispensing_point: DispensingPoint, doctor: Wallet, order: Ordered, replaces: View | None, review: Review
) -> SlipStatus:
    """Issue an order. Retry once if a concurrent order took the state key of one of its duplicate-detection entries on
    the ledger.
    """

    async def attempt(outbox_store: Keep) -> SlipStatus:
        return await client.issue(
            dispensing_point.session,
            doctor,
            order.prescription,
            order.limits,
            replaces=replaces,
            review=review,
            keep=outbox_store,
        )

    try:
        return await dispensing_point.issue(attempt, account_of(order.prescription.patient))
    except Refused as refusal:
        if refusal.code != contract.PLACE_TAKEN.code:
            raise
    return await dispensing_point.issue(attempt, account_of(order.prescription.patient))


async def file_order(dispensing_point: DispensingPoint, status: SlipStatus) -> None:
    """File a new prescription in its patient's chart, or tell the user that it names no account."""
    if entries := chart_entries.orders(status, await dispensing_point.session.tip_ms()):
        await filing.file(dispensing_point.slips.location, "prescription", *entries)
    else:
        dispensing_point.report.note("Nothing was filed in a chart, because the order names no account.")


async def update_order(dispensing_point: DispensingPoint, slip: View) -> None:
    """File a prescription's current status, if this institution has filed the prescription before."""
    session = dispensing_point.session
    status = await client.look(session, slip)
    if dispensing_point.slips.is_in_database and status.state.clinic == session.identity:
        entries = chart_entries.orders(await dispensing_point.with_text(status), await session.tip_ms())
        await filing.update(dispensing_point.slips.location, "prescription", *entries)


async def change_status(
    dispensing_point: DispensingPoint,
    slip_reference: str,
    perform: Callable[[SlipStatus, Keep], Awaitable[SlipStatus]],
) -> Answer:
    """Hold, resume or cancel a prescription, and update its chart entry."""
    answer = await dispensing_point.act(slip_reference, perform)
    if dispensing_point.slips.is_in_database:
        await update_order(dispensing_point, await dispensing_point.slips.find(slip_reference))
    return answer
