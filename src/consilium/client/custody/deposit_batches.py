"""Batch concurrent deposits of key shares at one custodian, because each call costs the custodian a disk sync."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from consilium.client.custody.fanout import SILENT, deposit
from consilium.client.rpc import RpcClient
from consilium.ledger.errors import Refused
from consilium.runtime.batching import Batcher

DEPOSITS_PER_CALL_MAX: Final = 5
"""The maximum number of deposits per call. The key shares of this many patients usually fit in a relayed call."""
UNAVAILABLE: Final = SILENT | {"vault.behind", "vault.unavailable"}
"""The error codes that mean that the custodian is unavailable, and not that a deposit is invalid."""


class Deposit(NamedTuple):
    """The arguments of `fanout.deposit`."""

    custodian: RpcClient
    parcels: Sequence[bytes]
    after: bytes | None


_batchers: Final[WeakValueDictionary[tuple[int, bytes], Batcher[Deposit, None]]] = WeakValueDictionary()


async def deposit_together(local_node: RpcClient, institution: bytes, share_deposit: Deposit) -> None:
    """Deposit like `fanout.deposit`, batched with other deposits at this institution that go through `local_node`."""
    batcher = _batchers.setdefault(
        (id(local_node), institution), Batcher(_send, DEPOSITS_PER_CALL_MAX, "rpc.busy")
    )
    await batcher.call(share_deposit)


async def _send(deposits: Sequence[Deposit]) -> list[Refused | None]:
    """Send deposits in one call. If the custodian rejects the call, split the batch, so that each deposit gets its own
    result.
    """
    try:
        if len(deposits) == 1:
            await deposit(*deposits[0])
        else:
            await deposit(
                deposits[0].custodian,
                [encrypted_share for share_deposit in deposits for encrypted_share in share_deposit.parcels],
            )
    except Refused as refusal:
        if len(deposits) == 1 or refusal.code in UNAVAILABLE:
            return [refusal] * len(deposits)
        half = len(deposits) // 2
        return [*await _send(deposits[:half]), *await _send(deposits[half:])]
    return [None] * len(deposits)
