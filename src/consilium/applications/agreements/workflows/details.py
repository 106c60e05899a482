"""Build the JSON descriptions of an agreement that the commands and the portal display."""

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
    """Return the summary of an agreement that a list shows, from the point of view of the institution `reader`."""
    template, agreement = view.template, view.current
    roles = dict(zip(agreement.parties, template.roles, strict=True))
    return Summary(
        id=view.id.hex(),
        title=template.title,
        status=view.status,
        state=template.states[agreement.state].name if agreement.start_ms else None,
        role=roles.get(reader),
        parties=[Party(role, party.hex(), party in agreement.signed) for party, role in roles.items()],
        end_ms=agreement.end_ms,
        deadline_ms=None if view.is_over else machine.deadline_ms(template, agreement),
        moves=agreement.moves,
        replaces=agreement.replaces.agreement.hex() if agreement.replaces else None,
    )


async def details(session: Session, view: View, reader: bytes) -> Details:
    """Return everything that a party needs to decide whether to sign, move or settle."""
    template, agreement_summary = view.template, summary(view, reader)
    prices = await hooks.PRICES.provider()(session) if template.payments else {}
    currency = prices.get(view.current.currency or b"", Priced("XXX", 0))  # ISO 4217's unknown currency
    values_by_name = dict(zip(template.names, view.current.values, strict=True))
    terms = {name: values_by_name.pop(name) for name in template.terms}
    term_texts = {name: str(value) for name, value in terms.items()}
    payment_lines, can_settle = [], False
    for payment, payment_view in zip(template.payments, await queries.payments(session, view), strict=True):
        escrow, is_payee = payment_view.escrow, payment_view.escrow.payee == reader
        term_texts[payment.amount] = (
            f"{money.written(terms[payment.amount], currency.digits)} {currency.code}"
        )
        amounts = (
            escrow.amount,
            escrow.earned,
            payment_view.held_escrow.amount if payment_view.held_escrow else 0,
        )
        limit, earned, in_escrow = (money.written(amount, currency.digits) for amount in amounts)
        parties = (escrow.payer.hex(), escrow.payee.hex())
        payment_lines.append(
            PaymentLine(
                payment_view.name,
                *parties,
                currency.code,
                limit,
                earned,
                in_escrow,
                payment_view.status,
                escrow.until_ms,
            )
        )
        can_settle |= (is_payee and payment_view.status == "due") or payment_view.is_refundable(view, reader)
    variables_by_name = {variable.name: variable for variable in template.variables}
    choices = [
        Choice(
            transition.name,
            sentences.describe_transition(template, transition),
            [variables_by_name[name] for name in transition.arguments],
            transition.attestations.kind if transition.attestations else None,
        )
        for transition in template.transitions
        if view.status == "active"
        and transition.source == agreement_summary.state
        and agreement_summary.role in transition.by
    ]
    warnings = [finding.reason for finding in await asyncio.to_thread(analysis.findings, template, terms)]
    warnings += await _amendment_warnings(session, view)
    explanation = sentences.explain(template, term_texts)
    currency_id = view.current.currency if template.payments else None
    issuer = await hooks.ISSUER_OF.provider()(session, currency_id) if currency_id else None
    can_settle &= agreement_summary.role is not None
    return Details(
        agreement_summary,
        values_by_name,
        payment_lines,
        choices,
        can_settle,
        issuer.hex() if issuer else None,
        explanation,
        warnings,
    )


async def _amendment_warnings(session: Session, view: View) -> list[str]:
    """Return why an unsigned amendment cannot take effect, or what a payee would lose by it."""
    replaces = view.current.replaces
    if view.status != "proposed" or replaces is None:
        return []
    amended_view = await queries.agreement(session, replaces.agreement)
    template, amended_agreement = amended_view.template, amended_view.current
    if amended_view.status != "active" or amended_agreement.moves != replaces.moves:
        return [
            "this amendment cannot be signed, because the earlier agreement has changed since the proposal"
        ]
    values_by_name = dict(zip(template.names, amended_agreement.values, strict=True))
    return [
        f"the {sentences.display_name(payment.payee)} has not yet earned its payment for "
        f"{unearned // values_by_name[payment.amount]} {sentences.display_name(payment.per)} under "
        "the earlier agreement, and loses it if this amendment takes effect"
        for payment, earned in zip(template.payments, amended_agreement.earned, strict=True)
        if payment.per
        and (unearned := machine.payable(template, payment, amended_agreement.values) - earned) > 0
    ]
