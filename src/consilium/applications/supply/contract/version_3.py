"""Version 3 of the supply contract, under which no institution can use up another's allowance of recalls.

A recall still enters the month's shared list, so that earlier clients see it, until that list is full or the
manufacturer has used its share. After that, each institution has a list of its own, and the month's index names the
institutions that have one.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Any, Final

import msgspec

from consilium.applications.supply import contract
from consilium.applications.supply.contract import LOTS, RECALLS, Lift, Recall, Recalls, month_key, version_2
from consilium.contracts.api import ID_BYTES, application_slot, fields, identity
from consilium.ledger.api import OperationContext, codec

RECALLERS_MAX: Final = 1_024
"""The most institutions that can have their own list in one month. Members are admitted by vote."""
SHARED_PER_MAKER_MAX: Final = 48
"""How many places in a month's shared list one manufacturer can use, so that it cannot hide the others' recalls."""


class Recallers(codec.Wire, frozen=True):
    """The institutions that have their own list of recalls in one month."""

    institutions: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=RECALLERS_MAX), fields.WHO]


RECALLERS: Final = application_slot("supply", "recallers", (2,), Recallers, 20 * 1024)
OWN_RECALLS: Final = application_slot("supply", "own_recalls", (2 + ID_BYTES,), Recalls, 8_192)
"""The recalls that did not fit into the shared list, keyed by the month followed by the institution."""
SHARED_RECALLS: Final = application_slot("supply", "shared_recalls", (2 + ID_BYTES,), Recalls, 8_192)
"""An institution's recalls in the shared list, with the same keys."""


def _recall(body: Recall, context: OperationContext) -> None:
    state, sender, month = context.state, context.sender, month_key(context.time_ms)
    is_issuer = identity.has_role(state, sender, identity.ISSUER)
    shared_lots = (RECALLS.get(state, month) or Recalls([])).lots
    senders_shared_lots = (SHARED_RECALLS.get(state, month + sender) or Recalls([])).lots
    has_room = len(shared_lots) < (contract.RECALLS_MAX if is_issuer else contract.RECALLS_OF_MAKERS_MAX)
    if has_room and (is_issuer or len(senders_shared_lots) < SHARED_PER_MAKER_MAX):
        contract.recall_in_shared_list(body, context)
        SHARED_RECALLS.put(state, Recalls([*senders_shared_lots, body.lot]), month + sender)
        return
    lot = contract.recallable_lot(body.lot, context)
    own_lots = (OWN_RECALLS.get(state, month + sender) or Recalls([])).lots
    if len(own_lots) >= contract.RECALLS_MAX:
        raise contract.TOO_MANY_RECALLS(
            f"this institution has used its own {len(own_lots)} recalls this month"
        )
    recallers = (RECALLERS.get(state, month) or Recallers([])).institutions
    if sender not in recallers:
        if len(recallers) >= RECALLERS_MAX:
            raise contract.TOO_MANY_RECALLS(f"{len(recallers)} institutions have recalled lots this month")
        RECALLERS.put(state, Recallers([*recallers, sender]), month)
    OWN_RECALLS.put(state, Recalls([*own_lots, body.lot]), month + sender)
    contract.mark_recalled(body, lot, context)


def _lift(body: Lift, context: OperationContext) -> None:
    lot = LOTS.get(context.state, body.lot)
    contract.lift_recall(body, context)
    if lot is not None and lot.recalled is not None:
        list_key = month_key(lot.recalled.since_ms) + context.sender
        for slot in (OWN_RECALLS, SHARED_RECALLS):
            if (recalls := slot.get(context.state, list_key)) is not None:
                other_lots = [lot_id for lot_id in recalls.lots if lot_id != body.lot]
                slot.put(context.state, Recalls(other_lots), list_key)


_HANDLERS: Final[dict[str, Callable[[Any, OperationContext], None]]] = {
    "supply.lift": _lift,
    "supply.recall": _recall,
}

CONTRACT: Final = replace(
    version_2.CONTRACT,
    version=3,
    operations=tuple(
        replace(operation, handler=_HANDLERS.get(operation.name, operation.handler))
        for operation in version_2.CONTRACT.operations
    ),
    slots=(*version_2.CONTRACT.slots, RECALLERS, OWN_RECALLS, SHARED_RECALLS),
)
