"""Let concurrent deliveries of key shares to one custodian share a call, which costs the custodian a sync."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from consilium.client.custody.fanout import SILENT, deposit
from consilium.client.rpc import RpcClient
from consilium.ledger.errors import Refused
from consilium.runtime.batching import Batcher

DEPOSITS_PER_CALL_MAX: Final = 5
"""The shares of this many patients usually fit in a relayed call."""
UNAVAILABLE: Final = SILENT | {"vault.behind", "vault.unavailable"}
"""The errors that concern the custodian, and not one of the deposits."""


class Deposit(NamedTuple):
    """The arguments of `fanout.deposit`."""

    custodian: RpcClient
    parcels: Sequence[bytes]
    after: bytes | None


_batchers: Final[WeakValueDictionary[tuple[int, bytes], Batcher[Deposit, None]]] = WeakValueDictionary()


async def deposit_together(own: RpcClient, institution: bytes, one: Deposit) -> None:
    """Deposit like `fanout.deposit`, together with the other deposits that users of `own` make at this institution."""
    batcher = _batchers.setdefault((id(own), institution), Batcher(_send, DEPOSITS_PER_CALL_MAX, "rpc.busy"))
    await batcher.call(one)


async def _send(deposits: Sequence[Deposit]) -> list[Refused | None]:
    """Send deposits in one call. If the custodian rejects it, split it, so that each deposit gets its own result."""
    try:
        if len(deposits) == 1:
            await deposit(*deposits[0])
        else:
            await deposit(deposits[0].custodian, [parcel for one in deposits for parcel in one.parcels])
    except Refused as refusal:
        if len(deposits) == 1 or refusal.code in UNAVAILABLE:
            return [refusal] * len(deposits)
        half = len(deposits) // 2
        return [*await _send(deposits[:half]), *await _send(deposits[half:])]
    return [None] * len(deposits)
