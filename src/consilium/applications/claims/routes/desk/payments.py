"""The payments that a payer owes, and the remittances that it has sent or that a provider has received."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from msgspec.structs import replace

from consilium.appkit import Context, Request, Response
from consilium.applications.claims.database.store import KnownClaim, KnownPayment
from consilium.applications.claims.errors import UNKNOWN_PAYMENT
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


async def list_payments(context: Context, request: Request) -> Response:
    """List the institution's remittances. A payer also gets what is due to each provider."""
    presenter, side = await Presenter.of(context), request.parameters.side
    office = presenter.office
    made = [one for one in await office.book.payments() if getattr(one, side) == office.session.identity]
    due = await _due(presenter) if side == "payer" else []
    rows = [_summary(presenter, one) for one in made[::-1][:ROWS_MAX]]
    return presenter.response(DeskPayments(due, rows, len(made) > ROWS_MAX))


async def payment_detail(context: Context, request: Request) -> Response:
    """Return one remittance with its lines."""
    presenter, wanted = await Presenter.of(context), request.path["id"]
    book = presenter.office.book
    payment = next((one for one in await book.payments_like("", wanted) if one.id.hex() == wanted), None)
    if payment is None:
        raise UNKNOWN_PAYMENT(repr(wanted))
    ids = payment.claims
    claims = await book.query(lambda tables: [tables.claim(one) for one in ids])
    members = await presenter.members_of(one for one in claims if one is not None)
    parts = payment.text.remittance.parts
    lines = [_line(claim, part.amount, members) for claim, part in zip(claims, parts, strict=True)]
    return presenter.response(replace(_summary(presenter, payment), lines=lines))


async def _due(presenter: Presenter) -> list[DeskPayment]:
    """Group the amounts due by provider and currency."""
    due = await presenter.office.paying.due()
    members = await presenter.members_of(one.claim for one in due)
    groups: defaultdict[tuple[bytes, str], list[AmountDue]] = defaultdict(list)
    for one in due:
        groups[one.claim.provider, one.claim.text.bill.currency].append(one)
    return [
        DeskPayment(
            id=f"{provider.hex()}-{currency}",
            payer=presenter.name(presenter.office.session.identity),
            provider=presenter.name(provider),
            day=None,
            currency=currency,
            total=sum(one.amount for one in amounts),
            claim_count=len({one.claim.id for one in amounts}),
            lines=[_line(one.claim, one.amount, members) for one in amounts],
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
    member = None if claim is None else members.get(claim.look)
    if claim is None or member is None:
        return DeskPaymentLine("" if claim is None else claim.id.hex(), "", "", None, amount)
    return DeskPaymentLine(claim.id.hex(), called(claim), member.name, claim.text.bill.total, amount)
