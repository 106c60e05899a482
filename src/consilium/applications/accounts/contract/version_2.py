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
    """`accounts.draw`: the receiver of a hold that pays out in instalments takes all but `left` before expiry,
    consuming the attestation that allows this remainder.
    """

    hold: fields.Id
    left: Balance


def _draw(body: DrawHold, context: OperationContext) -> None:
    held = contract._held(body.hold, context)
    if held.to is None or held.fact is None or not held.fact.name.endswith(INSTALMENT_SUFFIX):
        raise contract.NOT_YOURS_TO_TAKE("the hold does not pay out in instalments")
    if not contract._is_owner(held.to, context):
        raise contract.NOT_YOURS_TO_TAKE("only the receiver can draw on it")
    if context.time_ms >= held.until_ms:
        raise contract.HOLD_OVER(f"it ended at {held.until_ms} ms")
    if body.left >= held.amount:
        raise contract.MORE_THAN_HELD(f"{held.amount} minor units are left")
    contract._require_receiver(held.to, context)
    contract._use_up(
        msgspec.structs.replace(held.fact, subject=drawdown(held.fact.subject, body.left)), context
    )
    contract._pay_from_hold(context, body.hold, held, Change(held.to, held.amount - body.left, held.source))


CONTRACT: Final = replace(
    contract.CONTRACT,
    version=2,
    operations=(
        *contract.CONTRACT.operations,
        OperationSpec("accounts.draw", DrawHold, _draw, quota=Quota.CARE),
    ),
)
