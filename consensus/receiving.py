"""Update a round from verified messages of its height, and report faulty validators.

These functions never vote. See docs/internals/consensus.md, "Tallies" and "Evidence".
"""

from __future__ import annotations

from collections.abc import Iterable

from consilium.consensus.context import contradiction, objection
from consilium.consensus.evidence import Evidence, Quote, VoteKind, quotes
from consilium.consensus.io import Effect, Equivocation, HoldBatches, Misbehaviour, Now, Report
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.messages import Commit, Decided, PreparedCertificate, PrePrepare, Signed
from consilium.consensus.round import Phase, Proposal, Round
from consilium.ledger.block import Block
from consilium.ledger.errors import Contradicted


def learn(here: Round, message: Signed, own_key: bytes | None) -> list[Effect]:
    """Tally a signed message, detect a commit quorum, and report equivocation or a proposal from a non-primary."""
    if isinstance(message, PrePrepare) and message.sender != here.context.primary(message.view):
        return accuse(here, message.sender, "it proposed when it was not primary")
    if message.sender != own_key:
        here.heard = message.sender
    evidence = here.book.add(message)
    if isinstance(message, Commit) and here.committed is None:
        here.committed = here.book.committed(message.height, message.view, message.block_hash)
    return [*_expose(here, evidence), *compare(here, quotes(message))]


def compare(here: Round, quoted: Iterable[Quote]) -> list[Effect]:
    """Compare votes embedded in a verified message or certificate with those received directly.

    This detects a validator that sends different votes to different peers.
    """
    reports: list[Effect] = []
    for quote in quoted:
        reports += _expose(here, here.book.against(quote))
    return reports


def _expose(here: Round, evidence: Evidence | None) -> list[Effect]:
    if evidence is None:
        return []
    reason = f"contradiction {VoteKind(evidence.kind).name}"
    return [Report(Equivocation(evidence))] if _once(here, evidence.validator, reason) else []


def accuse(here: Round, validator: bytes, reason: str) -> list[Effect]:
    """Report a validator, at most once per reason and height."""
    return [Report(Misbehaviour(validator, reason))] if _once(here, validator, reason) else []


def _once(here: Round, validator: bytes, reason: str) -> bool:
    if (validator, reason) in here.reported:
        return False
    here.reported[validator, reason] = None
    return True


def judge(here: Round, now: Now, config: ReplicaConfig) -> tuple[Proposal | None, list[Effect]]:
    """Return this view's proposal if the replica may vote for it now, and any fault reports against the primary."""
    primary = here.context.primary(here.view)
    pre_prepare = here.book.pre_prepare(here.view, primary)
    if pre_prepare is None:
        return None, []
    reason = objection(pre_prepare, here.context, now.wall_ms, config)
    if reason is not None:
        return None, accuse(here, primary, reason)
    justification = pre_prepare.justification
    signers = signers_of(here, justification.certificate) if justification is not None else ()
    return Proposal(pre_prepare.block, own=False, holders=(primary, *signers)), []


def settle(here: Round, decided: Decided) -> None:
    """Record a certified block as this height's decision.

    Raises Contradicted if the certified header conflicts with this replica's chain and state.
    """
    field = contradiction(decided.block, here.context)
    if field is not None:
        raise Contradicted(
            f"the certified block {decided.block.hash.hex()} of height {decided.height} contradicts this replica's "
            f"own {field}"
        )
    here.decided = decided
    here.phase = Phase.DECIDING


def ask_batches(here: Round, block: Block, first: tuple[bytes, ...], own_key: bytes | None) -> HoldBatches:
    """Request a block's batches from the peers in `first`, then from every validator that prepared it."""
    keys = dict.fromkeys((*first, *here.book.preparers(block.hash)))
    return HoldBatches(block, tuple(key for key in keys if key != own_key))


def signers_of(here: Round, certificate: PreparedCertificate | None) -> tuple[bytes, ...]:
    """Return the signers of a prepared certificate. They hold its block's batches."""
    if certificate is None:
        return ()
    return tuple(here.context.validators.keys[s.validator] for s in certificate.signatures)


def ask_decided(here: Round, decided: Decided, own_key: bytes | None) -> HoldBatches:
    """Request a decided block's batches from the signers of its commit certificate."""
    keys = here.context.validators.keys
    sealers = tuple(keys[seal.validator] for seal in decided.certificate.seals)
    return ask_batches(here, decided.block, sealers, own_key)
