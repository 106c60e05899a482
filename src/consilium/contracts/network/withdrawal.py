"""Proposal withdrawal: the proposer can end an open proposal, regardless of its approvals.

The proposal stays in state as withdrawn and immediately stops counting against the institution's limit. Available
from protocol version 4; before that, the proposer must wait for it to lapse.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract, EventKind, OperationSpec, Quota, Rank
from consilium.contracts.network import governance
from consilium.contracts.network.ballot import PROPOSALS
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.weight import Weight


class WithdrawProposal(codec.Wire, frozen=True):
    """`governance.withdraw`: the proposer withdraws an open proposal, even if it no longer runs a validator."""

    proposal: fields.Id


class ProposalWithdrawn(codec.Wire, frozen=True):
    """The data of `governance.withdrawn`."""

    proposal: fields.Id


WITHDRAWN: Final = EventKind("governance.withdrawn", ProposalWithdrawn)


def _withdraw(body: WithdrawProposal, context: OperationContext) -> None:
    proposal = PROPOSALS.get(context.state, body.proposal)
    if proposal is None:
        raise Refused("governance.proposal_unknown", body.proposal.hex())
    if proposal.proposer != context.sender:
        raise Refused("governance.not_proposer", proposal.proposer.hex())
    if proposal.outcome != "open" or context.time_ms >= proposal.expires_ms:
        raise Refused("governance.proposal_closed", proposal.outcome)
    PROPOSALS.put(context.state, msgspec.structs.replace(proposal, outcome="withdrawn"), body.proposal)
    WITHDRAWN.emit(context, [context.sender], ProposalWithdrawn(body.proposal))


CONTRACT: Final[Contract] = replace(
    governance.CONTRACT,
    operations=(
        *governance.CONTRACT.operations,
        OperationSpec(
            "governance.withdraw",
            WithdrawProposal,
            _withdraw,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
    ),
    events=(*governance.CONTRACT.events, WITHDRAWN),
)
"""The governance contract of version 1, extended with proposal withdrawal."""
