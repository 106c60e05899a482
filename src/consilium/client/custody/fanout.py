"""Send key shares, envelopes or private data to several nodes concurrently.

One unresponsive node must not block access to a patient's records. Once enough nodes have confirmed, the rest get a
short grace period and are then reported so that they can be served later.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Final

from consilium.client.custody.quorum_request import ConcurrentRequests
from consilium.client.rpc import RpcClient
from consilium.client.rpc.client import PARCELS_PER_CALL_MAX
from consilium.client.session import COMMIT_TIMEOUT_S
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

LATE_S: Final = 5.0
"""The grace period for the remaining nodes after enough have confirmed."""
SILENT: Final = frozenset({"rpc.behind", "rpc.timeout", "rpc.unreachable"})
UNCERTIFIED: Final = frozenset({"custodian.not_ours", "sealing.bad_share"})
"""The errors of a custodian that has not certified a share's epoch yet."""
DEPOSIT_RETRY: Final = Retry(attempts=20, first_s=0.5)


async def send_to_all(
    to: Mapping[bytes, RpcClient],
    hand: Callable[[bytes, RpcClient], Coroutine[Any, Any, None]],
    is_enough: Callable[[Collection[bytes]], bool],
    *,
    can_spare: Callable[[Refused], bool] = lambda refusal: refusal.code in SILENT,
) -> tuple[bytes, ...]:
    """Call `hand` for all nodes concurrently and return the ids of those that did not respond.

    `can_spare` selects the errors that count as no response. Any other error is raised, and so is one of these if
    the nodes that succeeded do not satisfy `is_enough`.
    """
    served: set[bytes] = set()
    silent: dict[bytes, Refused] = {}
    async with ConcurrentRequests[bytes, None]() as handing:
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
    """Deposit encrypted key shares with a custodian, and raise its errors.

    A custodian accepts shares only for certified compartments. If it rejects them, this waits until its node has
    certified the transaction `after`, and tries again.
    """
    try:
        await _deposit_all(custodian, parcels)
    except Refused as refusal:
        if after is None or refusal.code not in UNCERTIFIED:
            raise
        await custodian.wait(after, COMMIT_TIMEOUT_S, certified=True)
        await _deposit_all(custodian, parcels)


async def _deposit_all(custodian: RpcClient, parcels: Sequence[bytes]) -> None:
    """Deposit the shares, retrying while a newly started node catches up on erasures."""
    for start in range(0, len(parcels), PARCELS_PER_CALL_MAX):
        some = parcels[start : start + PARCELS_PER_CALL_MAX]
        await DEPOSIT_RETRY.call(partial(custodian.deposit_share, *some), "vault.behind")


class Vaults:
    """Additional vault nodes that receive envelopes.

    An unresponsive one is dropped and later fetches them from the author's node.
    """

    def __init__(self, nodes: Sequence[RpcClient]) -> None:
        self._nodes = {bytes([place]): node for place, node in enumerate(nodes)}

    async def put(self, envelopes: Sequence[bytes]) -> None:
        """Store envelopes on all nodes that still respond, and raise their errors."""

        async def hand(_: bytes, node: RpcClient) -> None:
            await node.put_envelopes(envelopes)

        for whom in await send_to_all(self._nodes, hand, lambda served: True):
            del self._nodes[whom]
