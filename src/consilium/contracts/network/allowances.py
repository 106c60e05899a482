"""The vote that grants one institution extra state beyond its quota, so that it can load its existing records.

`quotas.Meter` spends the allowance. Available from protocol version 5.
"""

from __future__ import annotations

from typing import Annotated, Final

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract
from consilium.contracts.network import ballot, governance, quotas
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext


class ProposeAllowance(codec.Wire, frozen=True):
    """`allowance.propose`: an institution that runs a validator proposes, and thereby approves, an allowance.

    The others vote as on any proposal.
    """

    proposal: fields.Id
    change: Annotated[ballot.GrantAllowance, fields.BALLOT]


def _propose(body: ProposeAllowance, context: OperationContext) -> ballot.VoteCounted:
    return governance.propose(body.proposal, body.change, context)


CONTRACT: Final = Contract(
    name="allowance",
    operations=(governance.proposal_operation("allowance.propose", ProposeAllowance, _propose),),
    slots=(quotas.ALLOWANCES,),
    events=(quotas.GRANTED,),
)
