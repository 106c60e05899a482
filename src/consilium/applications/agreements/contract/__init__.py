"""Agreements: state machines that institutions publish as data, sign and run.

The contract holds no money. A payer's signature requires an escrow in the accounts application, and a state that earns
a payment creates the attestation that releases it. The contract reads no record, consent or patient.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from consilium.applications.agreements.contract import guards, machine, model
from consilium.applications.agreements.contract.model import AGREEMENTS, CHANGED, SIGNED, Agreement
from consilium.applications.agreements.contract.template import TEMPLATE_BYTES_MAX, Template, problems
from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    PLEDGED,
    Contract,
    FactKind,
    OperationSpec,
    Quota,
    documents,
    drawdown,
    identity,
    pledge,
)
from consilium.ledger.api import OperationContext, StateReader, Tag

COLLECTION_MS: Final = 14 * DAY_MS
"""How long after the end date a payee can still collect what it has earned."""
LISTED_MS: Final = 90 * DAY_MS
TEMPLATE_WEIGHT: Final = 600
GUARD_WEIGHT: Final = 3_000
"""The cost of validating or evaluating the largest guard."""
ATTESTATION_WEIGHT: Final = 40
LIST_WEIGHT: Final = 300

REACHED: Final = FactKind("agreements.reached")
"""The attestation that an agreement has reached a state that earns a fixed payment."""
INSTALMENT: Final = FactKind("agreements.instalment")
"""The attestation that lets the payee of a per-unit payment draw its escrow down to a given remainder."""

_PAYMENT: Final = Tag("consilium/agreement-payment/1")


class Escrow(NamedTuple):
    """The escrow that secures one payment of an agreement. Amounts are minor units."""

    payer: bytes
    payee: bytes
    currency: bytes
    amount: int
    earned: int
    fact: FactKind
    subject: bytes
    until_ms: int

    @property
    def funding(self) -> bytes:
        """The subject of the attestation that the payer has funded this escrow."""
        return pledge(self.currency, self.payee, self.amount, self.fact.name, self.subject, self.until_ms)

    @property
    def release(self) -> bytes:
        """The subject of the attestation that lets the payee collect its earnings from this escrow."""
        return self.subject if self.fact == REACHED else drawdown(self.subject, self.amount - self.earned)


def escrows(agreement_id: bytes, template: Template, agreement: Agreement) -> list[Escrow]:
    """Return an agreement's escrows, in the order of the template's payments."""
    parties = dict(zip(template.roles, agreement.parties, strict=True))
    return [
        Escrow(
            payer=parties[payment.payer],
            payee=parties[payment.payee],
            currency=agreement.currency or b"",
            amount=machine.escrow_amount(template, payment, agreement.values),
            earned=earned,
            fact=INSTALMENT if payment.per else REACHED,
            subject=bytes(_PAYMENT.digest(agreement_id, payment.name.encode())[:ID_BYTES]),
            until_ms=agreement.end_ms + COLLECTION_MS,
        )
        for payment, earned in zip(template.payments, agreement.earned, strict=True)
    ]


def decode(raw: bytes) -> Template:
    """Decode a published template. Only one encoding is accepted, so that a repeated key cannot hide a guard."""
    try:
        template = msgspec.json.decode(raw, type=Template)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise model.BAD_TEMPLATE("the document is not a template") from None
    if msgspec.json.encode(template) != raw:
        raise model.BAD_TEMPLATE("the document is not in canonical form")
    return template


def _propose(body: model.ProposeAgreement, context: OperationContext) -> None:
    if AGREEMENTS.get(context.state, body.agreement) is not None:
        raise model.EXISTS(body.agreement.hex())
    if context.sender not in body.parties:
        raise model.NOT_A_PARTY("only a party can propose an agreement")
    for party in body.parties:
        if identity.require(context.state, party).kind != identity.INSTITUTION:
            raise model.BAD_PROPOSAL(f"{party.hex()} is not an institution")
    if body.replaces is not None:
        amended_agreement = _load_amended(body.replaces, context)[2]
        if any(party not in body.parties for party in amended_agreement.parties):
            raise model.BAD_PROPOSAL("an amendment must include every party of the agreement")
    size = documents.served(context.state, body.template).size
    if size > TEMPLATE_BYTES_MAX:
        raise model.BAD_TEMPLATE(f"the template has {size} bytes; the limit is {TEMPLATE_BYTES_MAX}")
    documents.keep(context, body.template)
    template = _load_template(body.template, context)
    context.charge(GUARD_WEIGHT * len(template.transitions))
    for problem in problems(template):
        raise model.BAD_TEMPLATE(f"{problem.path}: {problem.reason}")
    agreement = machine.proposed(template, body, context.time_ms)
    _store(context, body.agreement, template, agreement, agreement, "propose")


def _sign(body: model.SignAgreement, context: OperationContext) -> None:
    template, proposal = _load_proposal(body.agreement, context)
    if context.time_ms >= proposal.end_ms:
        raise model.TOO_LATE("the end date has passed")
    if context.sender in proposal.signed:
        raise model.WRONG_STATE("your institution has already signed")
    amended = None if proposal.replaces is None else _load_amended(proposal.replaces, context)
    for escrow in escrows(body.agreement, template, proposal):
        if escrow.payer == context.sender:
            PLEDGED.use_up(context, escrow.payer, escrow.funding, model.NOT_FUNDED)
    context.charge(LIST_WEIGHT)
    SIGNED.add(context, body.agreement, proposal.end_ms + COLLECTION_MS + LISTED_MS, context.sender)
    signed_agreement = replace(proposal, signed=[*proposal.signed, context.sender])
    if len(signed_agreement.signed) == len(signed_agreement.parties):
        signed_agreement = machine.start(template, signed_agreement, context.time_ms)
        if amended and proposal.replaces:
            old_template, old_stored, old_current = amended
            old_ended = replace(old_current, status="replaced")
            _store(context, proposal.replaces.agreement, old_template, old_stored, old_ended, "replace")
    _store(context, body.agreement, template, proposal, signed_agreement, "sign")


def _decline(body: model.DeclineAgreement, context: OperationContext) -> None:
    template, proposal = _load_proposal(body.agreement, context)
    _store(context, body.agreement, template, proposal, replace(proposal, status="declined"), "decline")


def _move(body: model.MoveAgreement, context: OperationContext) -> None:
    template, old_agreement = _load_as_party(body.agreement, context)
    if body.transition >= len(template.transitions):
        raise model.BAD_MOVE(f"the template has {len(template.transitions)} transitions")
    if body.moves != old_agreement.moves:
        raise model.WRONG_STATE(f"the agreement has had {old_agreement.moves} moves, not {body.moves}")
    transition, attestation_count = template.transitions[body.transition], len(body.attestations)
    context.charge(GUARD_WEIGHT + ATTESTATION_WEIGHT * attestation_count)
    new_agreement = machine.move(
        template,
        old_agreement,
        transition,
        context.sender,
        body.arguments,
        attestation_count,
        context.time_ms,
    )
    if transition.attestations is not None:
        fact_kind = FactKind(transition.attestations.kind)
        for subject in body.attestations:
            fact_kind.use_up(context, context.sender, subject, model.NOT_ATTESTED)
    _store(context, body.agreement, template, old_agreement, new_agreement, "move", body.transition)


def _expire(body: model.ExpireAgreement, context: OperationContext) -> None:
    template, old_agreement = _load_as_party(body.agreement, context)
    new_agreement = machine.advance(template, old_agreement, context.time_ms)
    if new_agreement == old_agreement:
        raise model.WRONG_STATE("no timeout has passed")
    _store(context, body.agreement, template, old_agreement, new_agreement, "expire")


def stored_agreement(state: StateReader, identifier: bytes) -> Agreement:
    """Return an agreement as it is stored, without applying pending timeouts. Raises Refused `agreements.unknown`."""
    agreement = AGREEMENTS.get(state, identifier)
    if agreement is None:
        raise model.UNKNOWN(identifier.hex())
    return agreement


def _load_template(digest: bytes, context: OperationContext) -> Template:
    context.charge(TEMPLATE_WEIGHT)
    return decode(documents.content_of(context, digest))


def _load(agreement_id: bytes, context: OperationContext) -> tuple[Template, Agreement]:
    """Load an agreement and its template, and check that the numbers of parties, values and payments match."""
    agreement = stored_agreement(context.state, agreement_id)
    template = _load_template(agreement.template, context)
    lengths = (len(agreement.parties), len(agreement.values), len(agreement.earned))
    if lengths != (len(template.roles), len(template.variables), len(template.payments)):
        raise model.BAD_TEMPLATE("the stored agreement does not match its template")
    return template, agreement


def _load_as_party(agreement_id: bytes, context: OperationContext) -> tuple[Template, Agreement]:
    template, agreement = _load(agreement_id, context)
    if context.sender not in agreement.parties:
        raise model.NOT_A_PARTY(context.sender.hex())
    return template, agreement


def _load_proposal(agreement_id: bytes, context: OperationContext) -> tuple[Template, Agreement]:
    template, agreement = _load_as_party(agreement_id, context)
    if agreement.status != "proposed":
        raise model.WRONG_STATE(f"the agreement is {agreement.status}")
    return template, agreement


def _load_amended(
    version: model.AgreementVersion, context: OperationContext
) -> tuple[Template, Agreement, Agreement]:
    """Load the agreement that an amendment replaces, and check that it is still active and unchanged.

    Returns its template, the stored agreement, and the agreement with pending timeouts applied.
    """
    template, stored_version = _load(version.agreement, context)
    current_agreement = machine.advance(template, stored_version, context.time_ms)
    if current_agreement.status != "active" or current_agreement.moves != version.moves:
        raise model.WRONG_STATE("the amended agreement is not active, or it has moved since the proposal")
    return template, stored_version, current_agreement


def _store(
    context: OperationContext,
    agreement_id: bytes,
    template: Template,
    old_agreement: Agreement,
    new_agreement: Agreement,
    action: model.Action,
    transition_index: int | None = None,
) -> None:
    """Store an agreement, attest any new earnings so that the payees can collect them, and emit the change event."""
    for old_escrow, new_escrow in zip(
        escrows(agreement_id, template, old_agreement),
        escrows(agreement_id, template, new_agreement),
        strict=True,
    ):
        if new_escrow.earned > old_escrow.earned:
            if old_escrow.fact.stands(context.state, context.time_ms, old_escrow.payee, old_escrow.release):
                old_escrow.fact.use_up(
                    context, old_escrow.payee, old_escrow.release, model.WRONG_STATE
                )  # The new total includes it.
            new_escrow.fact.make(
                context, new_escrow.release, new_escrow.until_ms, model.WRONG_STATE, maker=new_escrow.payee
            )
    AGREEMENTS.put(context.state, new_agreement, agreement_id)
    event = model.AgreementChanged(
        agreement_id, context.sender, action, transition_index, new_agreement.status, new_agreement.state
    )
    CHANGED.emit(context, [agreement_id, *new_agreement.parties], event)


CONTRACT: Final = Contract(
    name="agreements",
    operations=(
        OperationSpec("agreements.propose", model.ProposeAgreement, _propose),
        OperationSpec("agreements.sign", model.SignAgreement, _sign),
        OperationSpec("agreements.decline", model.DeclineAgreement, _decline),
        OperationSpec("agreements.move", model.MoveAgreement, _move, quota=Quota.CARE),
        OperationSpec("agreements.expire", model.ExpireAgreement, _expire, quota=Quota.CARE),
    ),
    slots=(AGREEMENTS, SIGNED.slot),
    events=(CHANGED,),
    refusals=model.REFUSALS,
    requires=(guards.EVALUATOR,),
)
