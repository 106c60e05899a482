"""Admission: one vote makes an institution a member and its node a validator candidate in the same block.

With `governance.propose` this takes two consecutive votes, because only a member can run a validator. Available
from protocol version 4.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Final

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract, OperationSpec, Quota, Rank
from consilium.contracts.network import governance, replacement
from consilium.contracts.network.ballot import AdmitMember, VoteCounted
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext
from consilium.ledger.weight import Weight


class Admit(codec.Wire, frozen=True):
    """`governance.admit`: an institution that runs a validator proposes, and thereby approves, a new member.

    The others vote as on any proposal.
    """

    proposal: fields.Id
    member: Annotated[AdmitMember, fields.BALLOT]


def _admit(body: Admit, context: OperationContext) -> VoteCounted:
    return governance.propose(body.proposal, body.member, context)


CONTRACT: Final[Contract] = replace(
    replacement.CONTRACT,
    operations=(
        *replacement.CONTRACT.operations,
        OperationSpec(
            "governance.admit",
            Admit,
            _admit,
            VoteCounted,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
    ),
)
"""The governance contract as of protocol version 4."""
