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
    statuses: list[RecordDurability] = []
    for start in range(0, len(records), RECORDS_PER_CALL_MAX):
        record_ids_hex = [record_id.hex() for record_id in records[start : start + RECORDS_PER_CALL_MAX]]
        statuses += (
            await rpc.ask("records.durability", {"records": record_ids_hex}, DurabilityResult)
        ).records
    return statuses


async def wait_until_durable(rpc: RpcClient, records: Sequence[bytes], timeout_s: float = WAIT_S) -> None:
    """Wait until each record has been reported as durable or erased at least once.

    Args:
        rpc: The client for any node.
        records: The records' ids.
        timeout_s: The longest time to wait.

    Raises:
        Refused: `records.not_durable` after the timeout, or at once if the network does not replicate records;
            `rpc.*`.
    """
    pending_ids = list(records)
    async for _ in POLL._replace(within_s=timeout_s).schedule():
        pending_statuses = [
            durability
            for durability in await durability_of(rpc, pending_ids)
            if durability.status in (ANCHORED, UNKNOWN)
        ]
        pending_ids = [bytes(durability.record) for durability in pending_statuses]
        if not pending_ids:
            return
        replication_status = (await rpc.status())["replication"]
        if not replication_status["replicated"]:
            raise Refused("records.not_durable", replication_status["note"])
    first_pending = pending_statuses[0]
    holders_text = (
        "is unknown"
        if first_pending.status == UNKNOWN
        else f"has {first_pending.holders} of {first_pending.needed} custodians"
    )
    raise Refused(
        "records.not_durable",
        f"{len(pending_statuses)} records after {timeout_s:g} s; record {first_pending.record.hex()} {holders_text}",
    )
