"""Find out when a group of running nodes is fully connected, and which height all of them must reach to be in sync.

A node is healthy as soon as it reaches a quorum, which can be a second before it has dialled its last peer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

from consilium.client.rpc import RpcClient
from consilium.ledger.validators import Validator, ValidatorSet
from consilium.runtime.retry import Retry

CONNECTION_POLL: Final = Retry(first_s=0.05, max_s=0.2, within_s=10.0)
"""The polling schedule of `wait_connected`.

A timeout is not an error, because a node may have banned a peer or have a wrong address for it.
"""

Status = Mapping[str, Any]


async def wait_connected(read_statuses: Callable[[], Awaitable[Sequence[Status]]]) -> Sequence[Status]:
    """Poll a group's statuses until all of its validators are connected to each other. Return the last statuses."""
    return await CONNECTION_POLL.poll(read_statuses, _are_connected)


async def level_height(clients: Sequence[RpcClient], statuses: Sequence[Status]) -> int:
    """Return the height at which a group's certified state includes every transaction that it has committed.

    If the group has no quorum, it cannot certify its newest block, and the result is that block's height.
    """
    client, newest_status = max(zip(clients, statuses, strict=True), key=lambda pair: pair[1]["height"])
    height = int(newest_status["height"])
    validators = ValidatorSet(
        [
            Validator(bytes.fromhex(validator["key"]), bytes.fromhex(validator["institution"]))
            for validator in newest_status["validators"]
        ]
    )
    voter_count = sum(
        status["healthy"] and bytes.fromhex(status["node_id"]) in validators for status in statuses
    )
    if not height or voter_count < validators.quorum:
        return height
    is_empty = newest_status.get("tip_is_empty")
    if is_empty is None:  # Earlier releases lack the field.
        is_empty = not (await client.block(height)).transactions
    return height if is_empty else height + 1


def _are_connected(statuses: Sequence[Status]) -> bool:
    links = {
        (status["node_id"], validator["key"]): validator["connected"]
        for status in statuses
        for validator in status["validators"]
    }
    return all(is_connected for (node, peer), is_connected in links.items() if (peer, node) in links)
