"""Forget the imports that a recovery of the network discarded, so that their records can be imported again."""

from __future__ import annotations

import asyncio

from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.ingest.matching.journal import IntakeJournal


async def may_have_lost_blocks(session: Session) -> bool:
    """Return whether the network was ever recovered in a way that may have discarded blocks."""
    return bool((await session.rpc.status()).get("recovery", {}).get("may_have_lost_blocks"))


async def forget_discarded(session: Session, journal: IntakeJournal, patient: bytes) -> None:
    """Remove from the journal those of a patient's records that the ledger no longer has."""
    if not await may_have_lost_blocks(session):
        return
    known = list(
        {one.record: None for one in await asyncio.to_thread(journal.recorded, patient) if one.record}
    )
    if not known:
        return
    await wait_until_visible(session.rpc)
    entries = await session.states(records.RECORDS, known)
    if discarded := {record for record, entry in zip(known, entries, strict=True) if entry is None}:
        await asyncio.to_thread(journal.forget, patient, discarded)
