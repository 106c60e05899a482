"""What the commands and the portal show about an agreement, as JSON values."""

from __future__ import annotations

import asyncio

from msgspec import Struct

from consilium.appkit import Priced, hooks
from consilium.applications.agreements.client import queries
from consilium.applications.agreements.client.queries import View
from consilium.applications.agreements.contract import machine
from consilium.applications.agreements.contract.template import Variable
from consilium.applications.agreements.model import analysis, sentences
from consilium.client import Session
from consilium.formats import money


class Party(Struct):
    role: str
    institution: str
    has_signed: bool


class Choice(Struct):
    """A transition that the reader's role can attempt in the current state."""

    name: str
    sentence: str
    arguments: list[Variable]
    attestations: str | None


class Summary(Struct):
    """An agreement from one institution's point of view. `role` is None if that institution is not a party."""

    id: str
    title: str
    status: str
    state: str | None
    role: str | None
    parties: list[Party]
    end_ms: int
    deadline_ms: int | None
    moves: int
    replaces: str | None


class PaymentLine(Struct):
    """A payment, with amounts as decimal text. `limit` is the most that the payee can earn."""

    name: str
    payer: str
    payee: str
    currency: str
    limit: str
    earned: str
    held: str
    status: str
    until_ms: int


class Details(Struct):
    """An agreement with its numbers, payments and wording, and what the reader can do next.

    `issuer` backs the currency. Several issuers can use one code, so a payee should check it before signing.
    """

    summary: Summary
    variables: dict[str, int]
    payments: list[PaymentLine]
    choices: list[Choice]
    can_settle: bool
    issuer: str | None
    sentences: list[str]
    warnings: list[str]


def summary(view: View, reader: bytes) -> Summary:
    """Return an agreement's entry in a list."""
    template, current = view.template, view.current
    roles = dict(zip(current.parties, template.roles, strict=True))
    return Summary(
        id=view.id.hex(),
        title=template.title,
        status=view.status,
        state=template.states[current.state].name if current.start_ms else None,
        role=roles.get(reader),
        parties=[Party(role, party.hex(), party in current.signed) for party, role in roles.items()],
        end_ms=current.end_ms,
        deadline_ms=None if view.is_over else machine.deadline_ms(template, current),
        moves=current.moves,
        replaces=current.replaces.agreement.hex() if current.replaces else None,
    )


async def details(session: Session, view: View, reader: bytes) -> Details:
    """Return everything that a party needs to decide whether to sign, move or settle."""
    template, head = view.template, summary(view, reader)
    prices = await hooks.PRICES.provider()(session) if template.payments else {}
    currency = prices.get(view.current.currency or b"", Priced("XXX", 0))  # ISO 4217's unknown currency
    values = dict(zip(template.names, view.current.values, strict=True))
    terms = {name: values.pop(name) for name in template.terms}
    written = {name: str(value) for name, value in terms.items()}
    lines, can_settle = [], False
    for payment, one in zip(template.payments, await queries.payments(session, view), strict=True):
        escrow, is_payee = one.escrow, one.escrow.payee == reader
        written[payment.amount] = f"{money.written(terms[payment.amount], currency.digits)} {currency.code}"
        units = (escrow.amount, escrow.earned, one.held.amount if one.held else 0)
        limit, earned, held = (money.written(amount, currency.digits) for amount in units)
        parties = (escrow.payer.hex(), escrow.payee.hex())
        lines.append(
            PaymentLine(one.name, *parties, currency.code, limit, earned, held, one.status, escrow.until_ms)
        )
        can_settle |= (is_payee and one.status == "due") or one.is_refundable(view, reader)
    variables = {one.name: one for one in template.variables}
    choices = [
        Choice(
            move.name,
            sentences.describe_transition(template, move),
            [variables[name] for name in move.arguments],
            move.attestations.kind if move.attestations else None,
        )
        for move in template.transitions
        if view.status == "active" and move.source == head.state and head.role in move.by
    ]
    warnings = [one.reason for one in await asyncio.to_thread(analysis.findings, template, terms)]
    warnings += await _amendment_warnings(session, view)
    wording = sentences.explain(template, written)
    currency_id = view.current.currency if template.payments else None
    issuer = await hooks.ISSUER_OF.provider()(session, currency_id) if currency_id else None
    can_settle &= head.role is not None
    return Details(
        head, values, lines, choices, can_settle, issuer.hex() if issuer else None, wording, warnings
    )


async def _amendment_warnings(session: Session, view: View) -> list[str]:
    """Return why an unsigned amendment cannot take effect, or what a payee would lose by it."""
    replaces = view.current.replaces
    if view.status != "proposed" or replaces is None:
        return []
    earlier = await queries.agreement(session, replaces.agreement)
    template, current = earlier.template, earlier.current
    if earlier.status != "active" or current.moves != replaces.moves:
        return [
            "this amendment cannot be signed, because the earlier agreement has changed since the proposal"
        ]
    values = dict(zip(template.names, current.values, strict=True))
    return [
        f"the {sentences.words(one.payee)} has not yet earned its payment for "
        f"{unearned // values[one.amount]} {sentences.words(one.per)} under the earlier agreement, "
        "and loses it if this amendment takes effect"
        for one, earned in zip(template.payments, current.earned, strict=True)
        if one.per and (unearned := machine.payable(template, one, current.values) - earned) > 0
    ]
