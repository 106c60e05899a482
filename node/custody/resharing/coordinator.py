"""Run the re-sharing of one batch of epochs: collect deals, have the new custodians stage them, and commit.

The coordinator is one of the current custodians. It only relays encrypted sub-shares, and the others verify
everything that it sends, so it needs no trust and keeps no state. After a failure it simply starts again.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from consilium.contracts.custody import placement, resharing
from consilium.contracts.network.replication import Placement
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.contracts.registry import operation
from consilium.ledger.crypto import Digest, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OK
from consilium.node.consensus.ports import OperationSubmitter
from consilium.node.custody.custodian import Ledger
from consilium.node.custody.resharing import deals
from consilium.node.custody.resharing.messages import (
    Deal,
    DealReply,
    DealRequest,
    Exchange,
    Plan,
    StageReply,
    StageRequest,
    Step,
)

SHARINGS_BYTES_MAX: Final = 13_000
"""The part of an operation's body that is left for the new sharings, beside 16 custodians and their confirmations."""


class Failure(NamedTuple):
    """Why an epoch was not re-shared. `blockers` did not cooperate. `is_lost` means that too few shares exist."""

    reason: str
    blockers: tuple[bytes, ...] = ()
    is_lost: bool = False


class _Prepared(NamedTuple):
    deals: list[Deal]
    sharing: resharing.NewSharing


def batch_size(threshold: int) -> int:
    """Return how many epochs with this threshold fit in one operation."""
    return min(resharing.EPOCHS_MAX, SHARINGS_BYTES_MAX // (36 + 34 * threshold))


class Coordinator:
    """Coordinates re-sharings for this node's institution."""

    def __init__(
        self, chain_id: bytes, ledger: Ledger, exchange: Exchange, submitter: OperationSubmitter
    ) -> None:
        self._chain_id = chain_id
        self._ledger = ledger
        self._exchange = exchange
        self._submitter = submitter

    async def reshare(self, plan: Plan, epochs: Mapping[Step, records.Epoch]) -> dict[Step, Failure]:
        """Re-share epochs that have the same current custodians, and return those that failed."""
        custodians = plan.terms.custodians
        needed = placement.confirmations_needed(Placement(tuple(custodians), plan.threshold))
        absent = tuple(one for one in custodians if one not in self._exchange.reachable())
        if len(custodians) - len(absent) < needed:
            return dict.fromkeys(epochs, Failure("too few custodians are connected", absent))
        dealers = list(next(iter(epochs.values())).custodians)
        # A dealer whose sub-shares are invalid cannot be told from a recipient that lies, so every attempt varies.
        secrets.SystemRandom().shuffle(dealers)
        prepared, failures = await self._collect(plan, epochs, dealers)
        for _ in range(2):  # The second pass leaves out the epochs that a custodian rejected.
            if not prepared:
                return failures
            confirmations, rejected = await self._stage(plan, prepared)
            if len(confirmations) >= needed:
                return failures | await self._commit(plan, prepared, confirmations)
            confirmed = {one.custodian for one in confirmations}
            failure = Failure(
                "too few custodians confirmed their new shares",
                tuple(one for one in custodians if one not in confirmed),
            )
            failures |= dict.fromkeys(rejected or prepared, failure)
            prepared = {step: one for step, one in prepared.items() if step not in failures}
        return failures | dict.fromkeys(prepared, failure)

    async def _collect(
        self, plan: Plan, epochs: Mapping[Step, records.Epoch], dealers: Sequence[bytes]
    ) -> tuple[dict[Step, _Prepared], dict[Step, Failure]]:
        """Collect the deals. If an epoch has too few shares, try those that the patient's wallet has delivered."""
        offers = await self._offers(DealRequest(plan, list(epochs)), dealers)
        prepared, failures = await asyncio.to_thread(_prepare, plan, epochs, offers)
        if not failures:
            return prepared, failures
        left = {step: epochs[step] for step in failures}
        answering = [one for one in dealers if offers[one] is not None]
        offers = await self._offers(DealRequest(plan, list(left), from_wallet=True), answering)
        restored, _ = await asyncio.to_thread(_prepare, plan, left, offers)
        return prepared | restored, {step: one for step, one in failures.items() if step not in restored}

    async def _offers(self, request: DealRequest, dealers: Sequence[bytes]) -> dict[bytes, DealReply | None]:
        replies = await asyncio.gather(*(self._exchange.ask(one, request, DealReply) for one in dealers))
        return dict(zip(dealers, replies, strict=True))

    async def _stage(
        self, plan: Plan, prepared: Mapping[Step, _Prepared]
    ) -> tuple[list[resharing.Confirmation], list[Step]]:
        """Send each new custodian its parcels. Return the valid confirmations and the rejected steps."""
        steps = list(prepared)

        async def ask(position: int, custodian: bytes) -> StageReply | None:
            own = [
                [msgspec.structs.replace(deal, parcels=(deal.parcels[position],)) for deal in one.deals]
                for one in prepared.values()
            ]
            return await self._exchange.ask(custodian, StageRequest(plan, steps, own), StageReply)

        replies = await asyncio.gather(*(ask(*one) for one in enumerate(plan.terms.custodians)))
        new = [one.sharing for one in prepared.values()]
        digest = resharing.confirmation_digest(self._chain_id, plan.terms, new)
        offered = [
            reply.confirmation
            for custodian, reply in zip(plan.terms.custodians, replies, strict=True)
            if reply is not None
            and reply.confirmation is not None
            and reply.confirmation.custodian == custodian
        ]
        confirmations = await asyncio.to_thread(self._valid, offered, digest)
        rejected = [steps[at] for reply in replies if reply for at in reply.rejected if at < len(steps)]
        return confirmations, rejected

    def _valid(self, offered: list[resharing.Confirmation], digest: Digest) -> list[resharing.Confirmation]:
        """Return the confirmations that the ledger accepts, because a single invalid one fails the operation."""
        state, time_ms = self._ledger.tip_state(), self._ledger.tip().time_ms
        return [
            one
            for one in offered
            if identity.key_standing(state, one.custodian, one.key, time_ms) is None
            and verify(one.key, digest, one.signature)
        ]

    async def _commit(
        self, plan: Plan, prepared: Mapping[Step, _Prepared], confirmations: list[resharing.Confirmation]
    ) -> dict[Step, Failure]:
        body = resharing.Reshare(plan.terms, [one.sharing for one in prepared.values()], confirmations)
        code = await self._submitter.submit(operation("custody.reshare", body))
        return {} if code == OK else dict.fromkeys(prepared, Failure(f"the ledger answered {code}"))


def _prepare(
    plan: Plan, epochs: Mapping[Step, records.Epoch], offers: Mapping[bytes, DealReply | None]
) -> tuple[dict[Step, _Prepared], dict[Step, Failure]]:
    """Choose the deals of each epoch, and compute its new commitments."""
    replies = {name: one for name, one in offers.items() if one is not None and len(one.deals) == len(epochs)}
    prepared: dict[Step, _Prepared] = {}
    failures: dict[Step, Failure] = {}
    for position, (step, epoch) in enumerate(epochs.items()):
        offered = [deal for one in replies.values() if (deal := one.deals[position]) is not None]
        if (found := _combined(offered, plan, step, epoch)) is not None:
            prepared[step] = found
        elif silent := tuple(
            one for one in offers if one not in replies or position in replies[one].declined
        ):
            failures[step] = Failure("too few custodians dealt their shares", silent)
        else:
            failures[step] = Failure("too few shares exist", is_lost=True)
    return prepared, failures


def _combined(offered: Sequence[Deal], plan: Plan, step: Step, epoch: records.Epoch) -> _Prepared | None:
    chosen = deals.choose_deals(offered, plan, epoch.point)
    if chosen is None:
        return None
    try:
        commitments = list(deals.new_commitments(chosen, plan, epoch.point))
    except Refused:
        return None
    return _Prepared(chosen, resharing.NewSharing(step.compartment, step.epoch, step.generation, commitments))
