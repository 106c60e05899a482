"""The agreements SDK. Amounts are integer minor units, and each function does a dry run before it submits.

template = agreements.read_template("readmission-bonus")
parties = {"insurer": insurer, "hospital": hospital, "auditor": auditor}
agreement, _ = await agreements.propose(session, template, parties, end_ms, terms={"bonus": 50_000_00}, currency=euros)
await agreements.sign(session, agreement)
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec

from consilium.appkit import hooks
from consilium.applications.agreements import contract
from consilium.applications.agreements.client import inputs
from consilium.applications.agreements.client.queries import (
    agreement as agreement,
    agreements as agreements,
    escrow_terms,
    payments as payments,
)
from consilium.applications.agreements.contract import model
from consilium.applications.agreements.contract.template import Template
from consilium.applications.agreements.errors import NO_ESCROW
from consilium.applications.agreements.formats import source
from consilium.client import (
    CertifiedState,
    Committed,
    Keep,
    Session,
    as_one,
    new_id,
    published_documents,
    registry,
    rehearse,
    require_at_most,
)
from consilium.contracts.api import FACTS, PLEDGED, Fact, Publish, Supply, document_digest
from consilium.ledger.api import codec

DOCUMENT_NAME: Final = "agreements.template"
MEDIA_TYPE: Final = "application/json"

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))


class Settlement(NamedTuple):
    """The minor units that `settle` collected for the caller, and that it returned to payers."""

    collected: int
    returned: int


def read_template(template: str) -> Template:
    """Read and validate a template.

    Args:
        template: The name of a bundled template, or the path of a TOML file.

    Returns:
        The template.

    Raises:
        Refused: `agreements.bad_template`, with the line and the reason.
    """
    return source.read(template).checked()


async def propose(
    session: Session,
    template: Template,
    parties: Mapping[str, bytes],
    end_ms: int,
    *,
    terms: Mapping[str, int] | None = None,
    currency: bytes | None = None,
    replaces: bytes | None = None,
    identifier: bytes | None = None,
    keep: Keep | None = None,
) -> tuple[bytes, Committed]:
    """Publish a template and propose an agreement in one transaction. The proposer signs separately.

    Args:
        template: The result of `read_template`.
        parties: The institution for each role.
        end_ms: The end date, in milliseconds since 1970.
        terms: The terms that differ from the template's defaults.
        currency: The id of the payments' currency.
        replaces: The active agreement that this one amends.
        identifier: The agreement's id. The default is a random one.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The agreement's id and the committed transaction.

    Raises:
        Refused: `agreements.bad_template`, `agreements.bad_proposal`, `agreements.not_a_party`.
    """
    if sorted(parties) != sorted(template.roles):
        raise model.BAD_PROPOSAL(f"name one institution for each role: {', '.join(template.roles)}")
    digest, bodies = await _publication_operations(session, msgspec.json.encode(template))
    version = None
    if replaces is not None:
        version = model.AgreementVersion(replaces, (await agreement(session, replaces)).current.moves)
    agreement_id, initial_values = identifier or new_id(), inputs.initial_values(template, terms or {})
    ordered_parties = [parties[role] for role in template.roles]
    body = model.ProposeAgreement(
        agreement_id, digest, ordered_parties, initial_values, currency, end_ms, version
    )
    return agreement_id, await _submit(session, [*bodies, ("agreements.propose", body)], keep)


async def sign(session: Session, identifier: bytes, *, keep: Keep | None = None) -> Committed:
    """Sign a proposal. A payer puts its payments in escrow in the same transaction.

    Args:
        identifier: The agreement's id.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `agreements.not_a_party`, `agreements.wrong_state`, `agreements.too_late`, `accounts.not_enough`.
    """
    holds, state_overrides = [], {}
    for escrow in (await agreement(session, identifier)).escrows:
        key = (PLEDGED.code, escrow.payer, escrow.funding)
        if escrow.payer == session.identity and await session.state(FACTS, *key) is None:
            set_aside = hooks.SET_ASIDE.provider()
            holds.append(
                partial(set_aside, currency=escrow.currency, waits=escrow_terms(escrow), maker=escrow.payee)
            )
            state_overrides[FACTS.key(*key)] = codec.encode(Fact(escrow.until_ms))
    operations = [registry.operation("agreements.sign", model.SignAgreement(identifier))]
    await rehearse(
        session, _RULES, operations, CertifiedState(session.rpc, state_overrides), await session.tip_ms()
    )
    results = await as_one(
        session, *holds, lambda batch_session: batch_session.submit(operations, certified=True, keep=keep)
    )
    commit_result: Committed = results[-1]
    return commit_result


async def decline(session: Session, identifier: bytes, *, keep: Keep | None = None) -> Committed:
    """Reject or withdraw a proposal that not all parties have signed. `settle` then returns its escrow.

    Args:
        identifier: The agreement's id.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `agreements.not_a_party`, `agreements.wrong_state`.
    """
    return await _submit(session, [("agreements.decline", model.DeclineAgreement(identifier))], keep)


async def move(
    session: Session,
    identifier: bytes,
    transition: str,
    arguments: Mapping[str, int] | None = None,
    attestations: Sequence[bytes] = (),
    *,
    moves: int | None = None,
    keep: Keep | None = None,
) -> Committed:
    """Move an agreement to its next state through a named transition.

    Args:
        identifier: The agreement's id.
        transition: The transition's name.
        arguments: A value for each of its arguments.
        attestations: The subjects of the caller's attestations that it consumes, such as the ids of visits.
        moves: The number of moves that the caller has seen. If there are more, the move is refused.
        keep: Awaited with the signed transaction before submission, so that it can be saved.

    Returns:
        The committed transaction.

    Raises:
        Refused: `agreements.not_a_party`, `agreements.too_late`, `agreements.wrong_state`, `agreements.bad_move`,
            `agreements.guard_denied`, `agreements.guard_failed`, `agreements.not_attested`.
    """
    require_at_most(attestations, model.ATTESTATIONS_MAX, "attestations", "submit the rest in another move")
    view = await agreement(session, identifier)
    transition_index = inputs.transition_index(view.template, transition)
    argument_values = inputs.argument_values(view.template.transitions[transition_index], arguments or {})
    expected_moves = view.current.moves if moves is None else moves
    body = model.MoveAgreement(
        identifier, expected_moves, transition_index, argument_values, sorted(attestations)
    )
    return await _submit(session, [("agreements.move", body)], keep)


async def expire(session: Session, identifier: bytes) -> Committed:
    """Record the timeouts that have passed. `settle` does this too.

    Args:
        identifier: The agreement's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `agreements.not_a_party`, or `agreements.wrong_state` if no timeout has passed.
    """
    return await _submit(session, [("agreements.expire", model.ExpireAgreement(identifier))])


async def settle(session: Session, identifier: bytes) -> Settlement:
    """Record timeouts, collect what the caller has earned, and return the escrow that can no longer be earned.

    The payee can return an escrow once the agreement is over, and any party can after the escrow has expired. Calling
    this function again is safe.

    Args:
        identifier: The agreement's id.

    Returns:
        The amounts that were moved.

    Raises:
        Refused: `agreements.not_a_party`, `agreements.no_escrow`, `accounts.*`.
    """
    view = await agreement(session, identifier)
    if session.identity not in view.current.parties:
        raise model.NOT_A_PARTY(session.identity.hex())
    if view.current != view.stored:
        await expire(session, identifier)
        view = await agreement(session, identifier)
    collected = returned = 0
    for payment in await payments(session, view):
        escrow, escrow_balance = payment.escrow, payment.held_escrow.amount if payment.held_escrow else 0
        if escrow.payee == session.identity and payment.status == "due":
            if payment.held_escrow is None:
                raise NO_ESCROW(payment.name)
            remainder = escrow.amount - escrow.earned
            await payment.held_escrow.pay_out(session, remainder)
            collected, escrow_balance = collected + escrow_balance - remainder, remainder
        if payment.held_escrow and escrow_balance and payment.is_refundable(view, session.identity):
            await payment.held_escrow.refund(session)
            returned += escrow_balance
    return Settlement(collected, returned)


async def _publication_operations(
    session: Session, content: bytes
) -> tuple[bytes, list[tuple[str, codec.Wire]]]:
    """Return a template's digest and the operations that publish it.

    The list of operations is empty if the caller's most recently published template has the same content.
    """
    version = 1
    for latest_document in await published_documents.find(session.rpc, session.identity, DOCUMENT_NAME):
        digest = document_digest(
            session.identity, DOCUMENT_NAME, latest_document.about.version, MEDIA_TYPE, content
        )
        if digest == latest_document.digest and latest_document.about.withdrawn_ms is None:
            return digest, []
        version = latest_document.about.version + 1
    digest = document_digest(session.identity, DOCUMENT_NAME, version, MEDIA_TYPE, content)
    publish = Publish(digest, DOCUMENT_NAME, version, MEDIA_TYPE, len(content))
    return digest, [("documents.supply", Supply(digest, 0, content)), ("documents.publish", publish)]


async def _submit(
    session: Session, bodies: Sequence[tuple[str, codec.Wire]], keep: Keep | None = None
) -> Committed:
    source.require_evaluator()
    operations = [registry.operation(name, body) for name, body in bodies]
    await rehearse(session, _RULES, operations, CertifiedState(session.rpc), await session.tip_ms())
    return await session.submit(operations, certified=True, keep=keep)
