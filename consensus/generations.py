"""Voting generations. A network starts in generation 0, and each recovery from a lost quorum starts a later one.

A generation is a range of view numbers. Every vote signs its view, so a vote counts in only one generation, and
blocks, certificates and receipts keep their format. See docs/internals/consensus.md, "Recovery".
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.block import CommitCertificate
from consilium.ledger.crypto import Digest, Tag

GENERATION_VIEWS: Final = 2**20
"""The number of views of one height in one generation. At the longest view timeout, they last four months."""
GENERATION_MAX: Final = 2**33 - 1
"""Views stay below 2**53, so that a browser can verify a certificate."""

_PLAN_TAG: Final = Tag("consilium/recovery-plan/1")

Generation = Annotated[int, msgspec.Meta(ge=0, le=GENERATION_MAX)]


class RecoveryPlan(codec.Wire, frozen=True):
    """A proposal to continue the chain after its *base* block in a new generation.

    Attributes:
        chain_id: The network.
        generation: The Unix time of the recovery in seconds, or the next unused number if that is higher.
        height: The height of the base block.
        block_hash: The hash of the base block.
        time_ms: The time of the base block.
        base_generation: The generation that certified the base block.
        validators_hash: The validator set of the height after the base block.
    """

    chain_id: codec.Bytes32
    generation: Generation
    height: codec.Uint
    block_hash: codec.Bytes32
    time_ms: codec.Uint
    base_generation: Generation
    validators_hash: codec.Bytes32

    @property
    def hash(self) -> Digest:
        """The digest that identifies the plan."""
        return _PLAN_TAG.digest(codec.encode(self))


def generation_of(view: int) -> int:
    """Return the generation to which a view belongs."""
    return view // GENERATION_VIEWS


def first_view(generation: int) -> int:
    """Return the view in which every height of a generation starts."""
    return generation * GENERATION_VIEWS


def attempt(view: int) -> int:
    """Return the view's number within its generation, starting at 0."""
    return view % GENERATION_VIEWS


def certified_in(certificate: CommitCertificate | None) -> int:
    """Return the generation of a block's certificate. Genesis has no certificate, and belongs to generation 0."""
    return 0 if certificate is None else generation_of(certificate.view)


def lineage(plans: Iterable[RecoveryPlan]) -> tuple[RecoveryPlan, ...]:
    """Return the certified plans that are in force, oldest first.

    The latest generation prevails. An earlier plan stays in force only if the next plan's base block descends from it.
    """
    plans_in_force: list[RecoveryPlan] = []
    for plan in sorted(plans, key=lambda plan: plan.generation, reverse=True):
        if not plans_in_force or plan.generation <= plans_in_force[-1].base_generation:
            plans_in_force.append(plan)
    return tuple(reversed(plans_in_force))


def admits(plans: Sequence[RecoveryPlan], height: int, generation: int) -> bool:
    """Return whether votes of this generation may decide the block at this height, given the recovery plans in force.

    A generation that is newer than all known plans is allowed, because its commit certificate proves a later recovery.
    """
    if plans and generation > plans[-1].generation:
        return True
    return all(
        generation >= plan.generation if height > plan.height else generation <= plan.base_generation
        for plan in plans
    )
