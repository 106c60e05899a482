"""The network's rules for research: whether it is lawful without consent, and each person's privacy budget.

Institutions apply them to their own data, because the ledger never sees that data. Available from protocol version 5.
"""

from __future__ import annotations

from typing import Annotated, Final

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract
from consilium.contracts.network import ballot, governance
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

DEFAULTS: Final = ballot.ChangeResearch(opt_out=False, person_budget=10_000_000)


class ProposeResearch(codec.Wire, frozen=True):
    """`research.propose`: an institution that runs a validator proposes, and thereby approves, the rules for research.

    The others vote as on any proposal.
    """

    proposal: fields.Id
    change: Annotated[ballot.ChangeResearch, fields.BALLOT]


def current(state: StateReader) -> ballot.ChangeResearch:
    """Return the rules that the network has voted for, or the defaults."""
    return ballot.RESEARCH.get(state) or DEFAULTS


def _propose(body: ProposeResearch, context: OperationContext) -> ballot.VoteCounted:
    return governance.propose(body.proposal, body.change, context)


CONTRACT: Final = Contract(
    name="research",
    operations=(governance.proposal_operation("research.propose", ProposeResearch, _propose),),
    slots=(ballot.RESEARCH,),
    events=(ballot.RESEARCH_CHANGED,),
)
