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
"""The error codes with which a custodian rejects a key share if the share's compartment epoch is not in its certified
state yet.
"""
DEPOSIT_RETRY: Final = Retry(attempts=20, first_s=0.5)


async def send_to_all(
    nodes_by_id: Mapping[bytes, RpcClient],
    send: Callable[[bytes, RpcClient], Coroutine[Any, Any, None]],
    is_enough: Callable[[Collection[bytes]], bool],
    *,
    can_spare: Callable[[Refused], bool] = lambda refusal: refusal.code in SILENT,
) -> tuple[bytes, ...]:
    """Call `send` for all nodes concurrently and return the ids of those that did not respond.

    `can_spare` is true for errors that mean no response. Any other error is raised, and so is one of these if
    the nodes that succeeded do not satisfy `is_enough`.
    """
    served_ids: set[bytes] = set()
    errors_by_node: dict[bytes, Refused] = {}
    async with ConcurrentRequests[bytes, None]() as requests:
        for node_id, node in nodes_by_id.items():
            requests.start(node_id, send(node_id, node))
        while requests.pending_ids:
            response = await requests.next(LATE_S if is_enough(served_ids) else None)
            if response is None:
                return (*errors_by_node, *requests.pending_ids)
            node_id, refusal = response
            if refusal is None:
                served_ids.add(node_id)
            elif can_spare(refusal):
                errors_by_node[node_id] = refusal
            else:
                raise refusal
    if errors_by_node and not is_enough(served_ids):
        raise next(iter(errors_by_node.values()))
    return tuple(errors_by_node)


async def deposit(
    custodian: RpcClient, encrypted_shares: Sequence[bytes], after: bytes | None = None
) -> None:
    """Deposit encrypted key shares with a custodian, and raise its errors.

    A custodian accepts shares only for certified compartments. If it rejects them, this waits until its node has
    certified the transaction `after`, and tries again.
    """
    try:
        await _deposit_all(custodian, encrypted_shares)
    except Refused as refusal:
        if after is None or refusal.code not in UNCERTIFIED:
            raise
        await custodian.wait(after, COMMIT_TIMEOUT_S, certified=True)
        await _deposit_all(custodian, encrypted_shares)


async def _deposit_all(custodian: RpcClient, encrypted_shares: Sequence[bytes]) -> None:
    """Deposit the shares, retrying while a newly started node catches up on erasures."""
    for start in range(0, len(encrypted_shares), PARCELS_PER_CALL_MAX):
        batch = encrypted_shares[start : start + PARCELS_PER_CALL_MAX]
        await DEPOSIT_RETRY.call(partial(custodian.deposit_share, *batch), "vault.behind")


class Vaults:
    """Additional vault nodes that receive envelopes.

    An unresponsive one is dropped and later fetches them from the author's node.
    """

    def __init__(self, nodes: Sequence[RpcClient]) -> None:
        self._nodes = {bytes([index]): node for index, node in enumerate(nodes)}

    async def put(self, envelopes: Sequence[bytes]) -> None:
        """Store envelopes on all nodes that still respond, and raise their errors."""

        async def send(_: bytes, node: RpcClient) -> None:
            await node.put_envelopes(envelopes)

        for node_id in await send_to_all(self._nodes, send, lambda served_ids: True):
            del self._nodes[node_id]
