"""Handing something to several nodes at a time: shares to custodians, envelopes to vaults, letters to their readers'.

One that is frozen or cut off must not keep a patient's records from everybody. So all are served at a time, and once
enough have what is theirs, the others are waited for a moment longer, and then named: they are served another time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from typing import Any, Final

from consilium.client.custody.quorum_request import Gathering
from consilium.client.rpc import RpcClient
from consilium.client.session import COMMIT_TIMEOUT_S
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

LATE_S: Final = 5.0
"""For who is left, once enough are served."""
SILENT: Final = frozenset({"rpc.behind", "rpc.timeout", "rpc.unreachable"})
DEPOSIT_RETRY: Final = Retry(attempts=20, first_s=0.5)


async def hand_over(
    to: Mapping[bytes, RpcClient],
    hand: Callable[[bytes, RpcClient], Coroutine[Any, Any, None]],
    is_enough: Callable[[Collection[bytes]], bool],
    *,
    can_spare: Callable[[Refused], bool] = lambda refusal: refusal.code in SILENT,
) -> tuple[bytes, ...]:
    """Serve everybody. Returns who did not answer, where the others are enough. Raises Refused as they do, and what the
    silent ones said last where they are not. `can_spare` says whose refusals count as silence."""
    served: set[bytes] = set()
    silent: dict[bytes, Refused] = {}
    async with Gathering[bytes, None]() as handing:
        for whom, node in to.items():
            handing.ask(whom, hand(whom, node))
        while handing.waiting:
            answer = await handing.next(LATE_S if is_enough(served) else None)
            if answer is None:
                return (*silent, *handing.waiting)
            whom, refusal = answer
            if refusal is None:
                served.add(whom)
            elif can_spare(refusal):
                silent[whom] = refusal
            else:
                raise refusal
    if silent and not is_enough(served):
        raise next(iter(silent.values()))
    return tuple(silent)


async def deposit(custodian: RpcClient, parcels: Sequence[bytes], after: bytes | None = None) -> None:
    """Hand a custodian its shares. It takes those of what its own node knows as certified, so this waits until that is
    true of the transaction `after`. Raises Refused as the custodian does."""
    if after is not None:
        await custodian.wait(after, COMMIT_TIMEOUT_S, certified=True)
    for parcel in parcels:
        await _deposited(custodian, parcel)


async def _deposited(custodian: RpcClient, parcel: bytes) -> None:
    """A node that has just started takes a moment to know what was erased."""
    await DEPOSIT_RETRY.call(lambda: custodian.deposit_share(parcel), "vault.behind")


class Vaults:
    """Nodes that are given envelopes beside the author's own. They fetch what they miss from there: one that does not
    answer is left to do so."""

    def __init__(self, nodes: Sequence[RpcClient]) -> None:
        self._nodes = {bytes([place]): node for place, node in enumerate(nodes)}

    async def put(self, envelopes: Sequence[bytes]) -> None:
        """Give envelopes to all that still answer. Raises Refused as they do."""

        async def hand(_: bytes, node: RpcClient) -> None:
            await node.put_envelopes(envelopes)

        for whom in await hand_over(self._nodes, hand, lambda served: True):
            del self._nodes[whom]
