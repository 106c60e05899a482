"""Read agreements and the state of their payments. Every member can read every agreement."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import Final, Literal

from consilium.appkit import HeldEscrow, Waits, hooks
from consilium.applications.agreements import contract
from consilium.applications.agreements.contract import Escrow, machine
from consilium.applications.agreements.contract.model import (
    AGREEMENTS,
    CHANGED,
    SIGNED,
    Agreement,
    AgreementChanged,
)
from consilium.applications.agreements.contract.template import Template
from consilium.applications.agreements.formats import source
from consilium.client import CertifiedState, Session, events_of, first_position, in_parts, published_documents
from consilium.contracts.api import FACTS
from consilium.ledger.api import EVENT_BYTES_MAX, codec

PaymentStatus = Literal["due", "held", "lapsed", "paid", "returned", "unfunded"]
RECENT_MAX: Final = 500
"""The maximum number of recently changed agreements to list in addition to those that the institution signed."""


@dataclass(frozen=True, slots=True)
class View:
    """An agreement as of block time `now_ms`.

    `stored` is the ledger's copy. `current` also applies the timeouts that have passed but are not recorded yet.
    """

    id: bytes
    template: Template
    stored: Agreement
    current: Agreement
    now_ms: int

    @property
    def status(self) -> str:
        """The current status, or `expired` for a proposal that not all parties signed before its end date."""
        is_expired = self.current.status == "proposed" and self.now_ms >= self.current.end_ms
        return "expired" if is_expired else self.current.status

    @property
    def is_over(self) -> bool:
        return self.status not in ("active", "proposed")

    @property
    def escrows(self) -> list[Escrow]:
        return contract.escrows(self.id, self.template, self.current)


@dataclass(frozen=True, slots=True)
class PaymentView:
    """One payment of an agreement: its escrow terms, the hold that still has its money (if any), and its status."""

    name: str
    escrow: Escrow
    held_escrow: HeldEscrow | None
    status: PaymentStatus

    def is_refundable(self, view: View, caller: bytes) -> bool:
        """Return whether `caller` may refund the escrow: it has expired, or the caller is the payee and the agreement
        is over.
        """
        is_released = caller == self.escrow.payee and view.is_over
        return self.held_escrow is not None and (is_released or view.now_ms >= self.escrow.until_ms)


async def agreement(session: Session, identifier: bytes) -> View:
    """Read an agreement and its template.

    Args:
        identifier: The agreement's id.

    Returns:
        The agreement at the time of the newest block.

    Raises:
        Refused: `agreements.unknown`, `agreements.no_evaluator`.
    """
    source.require_evaluator()
    stored = await CertifiedState(session.rpc).judge(
        partial(contract.stored_agreement, identifier=identifier)
    )
    template = contract.decode((await published_documents.fetch(session.rpc, stored.template))[1])
    now_ms = await session.tip_ms()
    return View(identifier, template, stored, machine.advance(template, stored, now_ms), now_ms)


async def agreements(session: Session, party: bytes | None = None) -> list[View]:
    """List the agreements that an institution has signed, and those that involved it most recently.

    Args:
        party: The institution's id. The default is the caller.

    Returns:
        The agreements, most recently changed first.
    """
    institution, now_ms = party or session.identity, await session.tip_ms()
    recent_ids: dict[bytes, None] = {}
    async for located_event in events_of(
        session.rpc, [CHANGED.name], institution, await first_position(session.rpc)
    ):
        changed_id = codec.decode(located_event.event.data, AgreementChanged, EVENT_BYTES_MAX).agreement
        recent_ids.pop(changed_id, None)
        recent_ids[changed_id] = None
        if len(recent_ids) > RECENT_MAX:
            del recent_ids[next(iter(recent_ids))]
    signed_ids = await CertifiedState(session.rpc).judge(
        lambda state: SIGNED.current(state, now_ms, institution)
    )
    ids = list(dict.fromkeys([*reversed(recent_ids), *signed_ids]))
    # An event appears one block before its state is certified.
    stored_agreements = await session.states(AGREEMENTS, ids) if ids else []
    certified_ids = [
        agreement_id
        for agreement_id, stored_agreement in zip(ids, stored_agreements, strict=True)
        if stored_agreement is not None
    ]
    return list(await in_parts(certified_ids, partial(agreement, session)))


async def payments(session: Session, view: View) -> list[PaymentView]:
    """Read the state of an agreement's payments.

    Args:
        view: The result of `agreement`.

    Returns:
        The payments, in the template's order.
    """
    payment_views = []
    for payment, escrow, recorded_earnings in zip(
        view.template.payments, view.escrows, view.stored.earned, strict=True
    ):
        find_escrow = hooks.FIND_ESCROW.provider()
        held_escrow = await find_escrow(session, escrow.payer, escrow.currency, escrow_terms(escrow))
        status: PaymentStatus = "returned" if escrow.payer in view.current.signed else "unfunded"
        if escrow.earned > recorded_earnings or await session.state(
            FACTS, escrow.fact.code, escrow.payee, escrow.release
        ):
            status = "due" if view.now_ms < escrow.until_ms else "lapsed"
        elif held_escrow or escrow.earned:
            status = "held" if held_escrow else "paid"
        payment_views.append(PaymentView(payment.name, escrow, held_escrow, status))
    return payment_views


def escrow_terms(escrow: Escrow) -> Waits:
    """Convert an escrow to the `Waits` terms that the hooks of the accounts application expect."""
    return Waits(escrow.payee, escrow.amount, escrow.fact.name, escrow.subject, escrow.until_ms)
