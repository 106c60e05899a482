"""Find out whether records are durable: held by enough custodians to survive the loss of an institution.

A record is *anchored* once the ledger has committed it. Its custodians then copy it from its author, which normally
takes less than a second. A sender that deletes its own copy should first wait until the record is durable.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.client.rpc import RpcClient
from consilium.client.rpc.durability import (
    ANCHORED,
    RECORDS_PER_CALL_MAX,
    UNKNOWN,
    DurabilityResult,
    RecordDurability,
)
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

WAIT_S: Final = 60.0
POLL: Final = Retry(first_s=0.1, max_s=2.0)


async def durability_of(rpc: RpcClient, records: Sequence[bytes]) -> list[RecordDurability]:
    """Ask the custodians, through one node, whether they hold these records now.

    Args:
        rpc: The client for any node.
        records: The records' ids.

    Returns:
        The status of each record, in the same order.

    Raises:
        Refused: `rpc.*`, such as `rpc.unknown_method` from a node of an earlier release.
    """
    found: list[RecordDurability] = []
    for start in range(0, len(records), RECORDS_PER_CALL_MAX):
        asked = [one.hex() for one in records[start : start + RECORDS_PER_CALL_MAX]]
        found += (await rpc.ask("records.durability", {"records": asked}, DurabilityResult)).records
    return found


async def wait_until_durable(rpc: RpcClient, records: Sequence[bytes], timeout_s: float = WAIT_S) -> None:
    """Wait until each record has been durable, or erased.

    Args:
        rpc: The client for any node.
        records: The records' ids.
        timeout_s: The longest time to wait.

    Raises:
        Refused: `records.not_durable` after the timeout, or at once if the network does not replicate records;
            `rpc.*`.
    """
    waiting = list(records)
    async for _ in POLL._replace(within_s=timeout_s).schedule():
        found = [one for one in await durability_of(rpc, waiting) if one.status in (ANCHORED, UNKNOWN)]
        waiting = [bytes(one.record) for one in found]
        if not waiting:
            return
        section = (await rpc.status())["replication"]
        if not section["replicated"]:
            raise Refused("records.not_durable", section["note"])
    first = found[0]
    held = "is unknown" if first.status == UNKNOWN else f"has {first.holders} of {first.needed} custodians"
    raise Refused(
        "records.not_durable",
        f"{len(found)} records after {timeout_s:g} s; record {first.record.hex()} {held}",
    )
