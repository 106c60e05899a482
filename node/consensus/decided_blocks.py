"""Verify decided blocks received from peers.

A block is trusted only through its certificate, signed by the validator set that the local chain specifies for its
height. Its structure, batch digests and client signatures are also checked. Signatures need no chain state, so
`open_decided` verifies them in advance. `check_run` then runs the cheap chain checks in order.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from consilium.consensus.context import HeightContext
from consilium.consensus.generations import certified_in
from consilium.ledger.batch import VerifiedBatch, verify_batch
from consilium.ledger.block import (
    BLOCK_PAYLOAD_BYTES_MAX,
    BLOCK_TRANSACTIONS_MAX,
    Block,
    CommitCertificate,
    Header,
    check_block_form,
    check_certified,
)
from consilium.ledger.errors import PeerFault, Refused
from consilium.ledger.validators import ValidatorSet
from consilium.ledger.weight import BLOCK_WEIGHT_MAX
from consilium.node.peers.messages import DecidedBlock

FAULT_WEIGHT: Final = 50

BatchLookup = Callable[[bytes], VerifiedBatch | None]
"""Looks up an already verified batch by digest, to avoid verifying it twice."""


def no_known_batch(digest: bytes) -> VerifiedBatch | None:
    """Return None for every digest, for callers that hold no batches."""
    return None


@dataclass(frozen=True, slots=True)
class VerifiedDecision:
    """A decided block whose contents have been verified, so that it can be committed."""

    block: Block
    certificate: CommitCertificate
    batches: tuple[VerifiedBatch, ...]
    sealers: bytes = b""
    """The hash of the validator set that the certificate was verified against, or empty if it is unverified."""


def open_decided(
    decided_block: DecidedBlock, chain_id: bytes, find_batch: BatchLookup = no_known_batch
) -> VerifiedDecision:
    """Verify a block's structure, batches and client signatures, but not its certificate or position in the chain.

    This verifies every transaction, so use a thread. Raises PeerFault for an invalid block.
    """
    block = decided_block.block
    try:
        check_block_form(block)
        if block.header.chain_id != chain_id:
            raise PeerFault("the block belongs to another chain", FAULT_WEIGHT)
        if len(decided_block.batches) != len(block.batches):
            raise PeerFault("the batches do not match the block's digests", FAULT_WEIGHT)
        batches = tuple(
            _verify_or_reuse(raw, find_batch(digest), chain_id)
            for digest, raw in zip(block.batches, decided_block.batches, strict=True)
        )
    except Refused as refusal:
        raise PeerFault(f"a decided block failed verification: {refusal}", FAULT_WEIGHT) from None
    if [batch.digest for batch in batches] != block.batches:
        raise PeerFault("the batches do not match the block's digests", FAULT_WEIGHT)
    return VerifiedDecision(block, decided_block.certificate, batches)


def open_until_fault(
    blocks: Sequence[DecidedBlock], chain_id: bytes, find_batch: BatchLookup, validators: ValidatorSet
) -> tuple[list[VerifiedDecision], PeerFault | None]:
    """Verify blocks with `open_decided` until one is invalid, and return the verified blocks and the peer fault, if
    any.

    Commit certificates from the given validator set are verified too, to save time later.
    """
    decisions: list[VerifiedDecision] = []
    for decided_block in blocks:
        try:
            decision = open_decided(decided_block, chain_id, find_batch)
        except PeerFault as fault:
            return decisions, fault
        if decision.block.header.validators_hash == validators.hash:
            try:
                check_certified(decision.block.header, decision.certificate, validators)
            except Refused as refusal:
                return decisions, PeerFault(f"a decided block failed verification: {refusal}", FAULT_WEIGHT)
            decision = replace(decision, sealers=validators.hash)
        decisions.append(decision)
    return decisions, None


def sealed_by(decision: VerifiedDecision, validators: ValidatorSet) -> bool:
    """Return whether the block's commit certificate was already verified against this validator set."""
    return decision.sealers == validators.hash


def check_run(decisions: Sequence[VerifiedDecision], context: HeightContext) -> list[VerifiedDecision]:
    """Return the leading blocks, starting at the context's height, that have valid certificates.

    The run ends at the first validator set change, because the new set is known only after execution. This verifies
    every commit signature. Raises PeerFault if the first block is invalid.

    The run also ends at a block that a recovery discarded. That is not a fault, because the peer may not know yet.
    """
    valid_decisions: list[VerifiedDecision] = []
    parent, validators = context.parent, context.validators
    for decision in decisions:
        if not context.admits(decision.block.height, certified_in(decision.certificate)):
            break
        try:
            _check_decided(decision, parent, validators)
        except PeerFault:
            if valid_decisions:
                break
            raise
        valid_decisions.append(decision)
        parent = decision.block.header
        if parent.next_validators_hash != validators.hash:
            break
    return valid_decisions


def _check_decided(decision: VerifiedDecision, parent: Header, validators: ValidatorSet) -> None:
    header = decision.block.header
    if header.height != parent.height + 1 or header.parent != parent.hash:
        raise PeerFault(f"the block does not extend this chain at height {parent.height}", FAULT_WEIGHT)
    if sealed_by(decision, validators):
        return
    try:
        check_certified(header, decision.certificate, validators)
    except Refused as refusal:
        raise PeerFault(f"a decided block failed verification: {refusal}", FAULT_WEIGHT) from None


def _verify_or_reuse(raw: bytes, known_batch: VerifiedBatch | None, chain_id: bytes) -> VerifiedBatch:
    return known_batch if known_batch is not None and known_batch.raw == raw else verify_batch(raw, chain_id)


def payload_within_limits(batches: tuple[VerifiedBatch, ...], weight: int) -> bool:
    """Return whether a proposal's batches and total weight are within the block limits."""
    return (
        weight <= BLOCK_WEIGHT_MAX
        and sum(len(batch.raw) for batch in batches) <= BLOCK_PAYLOAD_BYTES_MAX
        and sum(len(batch.transactions) for batch in batches) <= BLOCK_TRANSACTIONS_MAX
    )
