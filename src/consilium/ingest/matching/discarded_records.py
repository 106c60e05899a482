"""Forget the imports that a recovery of the network discarded, so that their records can be imported again."""

from __future__ import annotations

import asyncio

from consilium.client.events import wait_until_visible
from consilium.client.rpc.tips import tip_of
from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.ingest.matching.journal import IntakeJournal


async def may_have_lost_blocks(session: Session) -> bool:
    """Return whether the network was ever recovered in a way that may have discarded blocks."""
    return bool((await tip_of(session.rpc)).get("recovery", {}).get("may_have_lost_blocks"))


async def forget_discarded(session: Session, journal: IntakeJournal, patient: bytes) -> None:
    """Remove a patient's records from the journal if the ledger no longer has them. This reads the whole chart."""
    record_ids = list(
        {
            fingerprint.record: None
            for fingerprint in await asyncio.to_thread(journal.recorded, patient)
            if fingerprint.record
        }
    )
    if not record_ids:
        return
    await wait_until_visible(session.rpc)
    record_states = await session.states(records.RECORDS, record_ids)
    if discarded_ids := {
        record_id
        for record_id, record_state in zip(record_ids, record_states, strict=True)
        if record_state is None
    }:
        await asyncio.to_thread(journal.forget, patient, discarded_ids)
