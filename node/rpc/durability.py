"""The RPC method `records.durability`, which tells a sender whether enough custodians hold its records."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.rpc.durability import RECORDS_PER_CALL_MAX, DurabilityResult
from consilium.client.rpc.values import Hex16
from consilium.node.rpc.dispatch import Context, Method


class DurabilityParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `records.durability`."""

    records: Annotated[list[Hex16], msgspec.Meta(min_length=1, max_length=RECORDS_PER_CALL_MAX)]


async def durability(context: Context, params: DurabilityParams) -> Any:
    return DurabilityResult(await context.api.durability([bytes(record_id) for record_id in params.records]))


DURABILITY: Final = Method(
    "records.durability",
    "Ask the custodians whether they hold records' envelopes and key shares.",
    DurabilityParams,
    durability,
)
