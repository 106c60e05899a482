"""The payments that a payer owes, and the remittances that it has sent or that a provider has received."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from consilium.appkit import Context, Request, Response
from consilium.applications.claims.database.store import KnownClaim, KnownPayment
from consilium.applications.claims.errors import UNKNOWN_PAYMENT
from consilium.applications.claims.model.unattended import is_reserved
from consilium.applications.claims.routes.desk.presenter import Presenter
from consilium.applications.claims.routes.desk.views import (
    DeskMember,
    DeskPayment,
    DeskPaymentLine,
    DeskPayments,
)
from consilium.applications.claims.routes.desk.worklists import ROWS_MAX
from consilium.applications.claims.workflows.billing import called
from consilium.applications.claims.workflows.payer import AmountDue
from consilium.formats import dates


async def list_payments(context: Context, request: Request) -> Response:
    """List the institution's remittances. A payer also gets what its staff must pay to each provider.

    The amounts that unattended mode may still pay are left out, because staff could otherwise transfer them as well.
    """
    presenter, side = await Presenter.of(context), request.parameters.side
    claims_context = presenter.office
    own_payments = await claims_context.book.newest_payments(
        side, claims_context.session.identity, ROWS_MAX + 1
    )
    amounts_due = await claims_context.paying.due(is_synchronised=True) if side == "payer" else []
    settings, day = context.settings.unattended, dates.day_of(context.session.clock_ms)
    staff_amounts = [
        amount_due
        for amount_due in amounts_due
        if amount_due.claim.reply is None or not is_reserved(settings, amount_due.claim.reply.reply, day)
    ]
    due_payments, reserved_count = (
        await _due_payments(presenter, staff_amounts),
        len(amounts_due) - len(staff_amounts),
    )
    rows = [_summary(presenter, payment) for payment in own_payments[:ROWS_MAX]]
    return presenter.response(DeskPayments(due_payments, rows, len(own_payments) > ROWS_MAX, reserved_count))


async def payment_detail(context: Context, request: Request) -> Response:
    """Return one remittance with its lines."""
    presenter, payment_hex = await Presenter.of(context), request.path["id"]
    database = presenter.office.book
    payment = next(
        (
            known_payment
            for known_payment in await database.payments_like("", payment_hex)
            if known_payment.id.hex() == payment_hex
        ),
        None,
    )
    if payment is None:
        raise UNKNOWN_PAYMENT(repr(payment_hex))
    claim_ids = payment.claims
    claims = await database.query(lambda tables: [tables.claim(claim_id) for claim_id in claim_ids])
    members = await presenter.members_of(claim for claim in claims if claim is not None)
    parts = payment.text.remittance.parts
    lines = [_line(claim, part.amount, members) for claim, part in zip(claims, parts, strict=True)]
    return presenter.response(replace(_summary(presenter, payment), lines=lines))


async def _due_payments(presenter: Presenter, amounts_due: Sequence[AmountDue]) -> list[DeskPayment]:
    """Group the amounts due by provider and currency."""
    members = await presenter.members_of(amount_due.claim for amount_due in amounts_due)
    groups: defaultdict[tuple[bytes, str], list[AmountDue]] = defaultdict(list)
    for amount_due in amounts_due:
        groups[amount_due.claim.provider, amount_due.claim.text.bill.currency].append(amount_due)
    return [
        DeskPayment(
            id=f"{provider.hex()}-{currency}",
            payer=presenter.name(presenter.office.session.identity),
            provider=presenter.name(provider),
            day=None,
            currency=currency,
            total=sum(amount_due.amount for amount_due in amounts),
            claim_count=len({amount_due.claim.id for amount_due in amounts}),
            lines=[_line(amount_due.claim, amount_due.amount, members) for amount_due in amounts],
        )
        for (provider, currency), amounts in groups.items()
    ]


def _summary(presenter: Presenter, payment: KnownPayment) -> DeskPayment:
    remittance = payment.text.remittance
    return DeskPayment(
        id=payment.id.hex(),
        payer=presenter.name(payment.payer),
        provider=presenter.name(payment.provider),
        day=remittance.day,
        currency=remittance.currency,
        total=remittance.total,
        claim_count=len(set(payment.claims)),
        lines=[],
    )


def _line(claim: KnownClaim | None, amount: int, members: Mapping[bytes, DeskMember]) -> DeskPaymentLine:
    member = None if claim is None else members.get(claim.id)
    if claim is None or member is None:
        return DeskPaymentLine("" if claim is None else claim.id.hex(), "", "", None, amount)
    return DeskPaymentLine(claim.id.hex(), called(claim), member.name, claim.text.bill.total, amount)
