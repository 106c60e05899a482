"""The RPC method that relays home users' operations."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.operations.identity.carrying import ACTS_MAX, CARRY, ActValue
from consilium.client.rpc.results import committed_value
from consilium.client.rpc.values import Hex32
from consilium.node.rpc.dispatch import Context, Method
from consilium.node.services.relay.api import RelayedOperation


class CarryParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `acts.carry`."""

    chain_id: Hex32
    acts: Annotated[list[ActValue], msgspec.Meta(min_length=1, max_length=ACTS_MAX)]


async def carry(context: Context, params: CarryParams) -> Any:
    operations = [
        RelayedOperation(signed_operation.operation, bytes(signed_operation.key), signed_operation.body)
        for signed_operation in params.acts
    ]
    return committed_value(await context.api.carrying.carry(bytes(params.chain_id), operations))


CARRYING: Final = Method(
    CARRY,
    "Relay operations signed by home users, in the institution's name.",
    CarryParams,
    carry,
    waits=True,
)
"""A row of `methods.METHODS`."""
