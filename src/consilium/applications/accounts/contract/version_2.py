"""Version 2 of the accounts contract, which adds holds that pay out in instalments.

A hold opts in through the name of the fact that it awaits (`kernel.payments`), so existing holds behave as before.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

import msgspec

from consilium.applications.accounts import contract
from consilium.applications.accounts.contract import Balance, Change
from consilium.contracts.api import INSTALMENT_SUFFIX, OperationSpec, Quota, drawdown, fields
from consilium.ledger.api import OperationContext, codec


class DrawHold(codec.Wire, frozen=True):
    """`accounts.draw`: the receiver takes an instalment from a hold before it expires.

    `left` is the amount that stays in the hold. The operation consumes the attestation that allows this remainder.
    """

    hold: fields.Id
    left: Balance


def _draw(body: DrawHold, context: OperationContext) -> None:
    hold_state = contract._load_hold(body.hold, context)
    if (
        hold_state.to is None
        or hold_state.fact is None
        or not hold_state.fact.name.endswith(INSTALMENT_SUFFIX)
    ):
        raise contract.NOT_YOURS_TO_TAKE("the hold does not pay out in instalments")
    if not contract._is_owner(hold_state.to, context):
        raise contract.NOT_YOURS_TO_TAKE("only the receiver can draw on it")
    if context.time_ms >= hold_state.until_ms:
        raise contract.HOLD_OVER(f"the hold expired at {hold_state.until_ms} ms")
    if body.left >= hold_state.amount:
        raise contract.MORE_THAN_HELD(f"{hold_state.amount} minor units are left")
    contract._require_receiver(hold_state.to, context)
    contract._consume_attestation(
        msgspec.structs.replace(hold_state.fact, subject=drawdown(hold_state.fact.subject, body.left)),
        context,
    )
    contract._pay_from_hold(
        context,
        body.hold,
        hold_state,
        Change(hold_state.to, hold_state.amount - body.left, hold_state.source),
    )


CONTRACT: Final = replace(
    contract.CONTRACT,
    version=2,
    operations=(
        *contract.CONTRACT.operations,
        OperationSpec("accounts.draw", DrawHold, _draw, quota=Quota.CARE),
    ),
)
