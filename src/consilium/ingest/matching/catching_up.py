"""Let jobs distinguish deleted data from data that their node has not fetched yet.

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
    if await session.tip_ms() >= session.clock_ms - TIP_AGE_MS_MAX:
        return True
    status = await session.rpc.status()  # This machine's clock may be fast, and the node corrects for that.
    now_ms: int = status.get("clock", {}).get("time_ms", session.clock_ms)
    return int(status["tip_time_ms"]) >= now_ms - TIP_AGE_MS_MAX


async def require_recent_block(session: Session) -> None:
    """Raise Refused `rpc.behind` unless `has_recent_block`."""
    if not await has_recent_block(session):
        raise Refused("rpc.behind", "the node's newest block is more than two minutes old")


async def require_blocks_of(session: Session, record_ids: Sequence[bytes]) -> None:
    """Raise Refused `rpc.behind` if the node lacks one of the journal's records, and may be catching up.

    Unlike `require_recent_block`, this lets work continue in an outage.
    """
    if not record_ids or await has_recent_block(session):
        return
    if None in await session.states(records.RECORDS, record_ids):
        raise Refused("rpc.behind", "the node does not have the block of a record yet")


async def repairing_among(session: Session, record_ids: Sequence[bytes]) -> set[bytes]:
    """Return the institution's records among these that are missing or damaged here, but may exist elsewhere."""
    if not record_ids:
        return set()
    states = await session.states(records.RECORDS, record_ids)
    missing_ids = [
        record_id
        for record_id, record in zip(record_ids, states, strict=True)
        if record is not None and record.author == session.identity and await _needs_repair(session, record)
    ]
    try:
        durabilities = await durability_of(session.rpc, missing_ids)
    except Refused as refusal:
        if refusal.code != "rpc.unknown_method":
            raise
        return set()  # Such a node, like the test kit's, fetches no envelopes.
    return {
        bytes(durability.record)
        for durability in durabilities
        if durability.status in (ANCHORED, DURABLE) and not durability.lost
    }


async def require_repaired(session: Session, record_ids: Sequence[bytes]) -> None:
    """Raise Refused `vault.repairing` if a repair may still restore one of these unreadable records."""
    if await repairing_among(session, record_ids):
        raise Refused("vault.repairing")


async def _needs_repair(session: Session, record: records.Record) -> bool:
    try:
        return not await is_intact(session, record)
    except Refused as refusal:
        if refusal.code != "vault.damaged":
            raise
        return True
