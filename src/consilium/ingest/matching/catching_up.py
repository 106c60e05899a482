"""Tell what is gone from what a node has yet to fetch, before a job makes a lasting change.

After a restore or a resync, the database is ahead of the node. The node first lacks blocks, and then envelopes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.client.operations.records.durability import durability_of
from consilium.client.rpc.durability import ANCHORED, DURABLE
from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.ingest.matching.lost_records import is_intact
from consilium.ledger.errors import Refused

TIP_AGE_MS_MAX: Final = 120_000
"""An idle chain makes a block every 30 seconds, so a node with an older newest block may be catching up."""


async def has_recent_block(session: Session) -> bool:
    """Return whether the node has the blocks that the database refers to. Ask before you read the state."""
    return await session.tip_ms() >= session.clock_ms - TIP_AGE_MS_MAX


async def require_recent_block(session: Session) -> None:
    """Raise Refused `rpc.behind` unless `has_recent_block`."""
    if not await has_recent_block(session):
        raise Refused("rpc.behind", "the node's newest block is more than two minutes old")


async def require_repaired(session: Session, record_ids: Sequence[bytes]) -> None:
    """Raise Refused `vault.repairing` if the vault lacks one of these own records, and another node may have it.

    Call it with the records that did not open, before you treat them as unreadable.
    """
    if not record_ids:
        return
    states = await session.states(records.RECORDS, record_ids)
    missing_ids = [
        record_id
        for record_id, record in zip(record_ids, states, strict=True)
        if record is not None and record.author == session.identity and not await is_intact(session, record)
    ]
    for durability in await durability_of(session.rpc, missing_ids):
        if durability.status in (ANCHORED, DURABLE) and not durability.lost:
            raise Refused("vault.repairing")
