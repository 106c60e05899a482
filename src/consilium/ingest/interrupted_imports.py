"""Determine the outcome of imports that were interrupted after signing the transaction that completes their bundle.

Such a transaction may still commit. The next writer to the chart must therefore settle it before it compares resources
with the chart, or both writers would record the same resource.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.client.transactions.outbox import Outbox, Outcome
from consilium.contracts.records import records
from consilium.ingest.matching.journal import IntakeJournal, StartedImport
from consilium.ledger.errors import Refused


class Closing(NamedTuple):
    """An outbox entry: the transaction that completes a bundle."""

    transaction: bytes


class BundleOutbox(NamedTuple):
    """The outbox store of one bundle, in the import journal."""

    journal: IntakeJournal
    bundle: bytes

    async def save(self, entry: Closing) -> None:
        """Store the transaction before it is sent."""
        await self.journal.database.write_grouped(self.journal.close, self.bundle, entry.transaction)

    async def settle(self, entry: Closing, outcome: Outcome) -> None:
        """Finish or abandon the import."""
        await self.journal.database.write_grouped(
            self.journal.finish if outcome == "committed" else self.journal.abandon, self.bundle
        )


def is_signer_refused(refusal: Refused) -> bool:
    """Return whether the node refuses a saved transaction because its signer's session, job or role has ended."""
    return refusal.code.startswith("identity.") or refusal.code == "policy.denied"


async def settle_chart(session: Session, journal: IntakeJournal, patient: bytes) -> None:
    """Settle a patient's interrupted imports. The caller must hold the patient's lease. Raises as `settle_import`."""
    for started_import in await journal.database.read_grouped(journal.unsettled, patient):
        try:
            await settle_import(session, journal, started_import)
        except Refused as refusal:
            # No node admits the transaction of a signer whose session has ended, so it must not block other writers.
            if not is_signer_refused(refusal):
                raise


async def settle_import(session: Session, journal: IntakeJournal, started_import: StartedImport) -> bool:
    """Resubmit an unfinished import's saved transaction if necessary, and return whether the import is complete.

    Raises:
        Refused: As `Outbox.resume` if the outcome is still unknown.
    """
    is_done = await is_complete(session, started_import.bundle) or await _resume(
        session, journal, started_import
    )
    if is_done:
        await asyncio.to_thread(journal.finish, started_import.bundle)
    return is_done


async def is_complete(session: Session, bundle_id: bytes) -> bool:
    """Return whether one of the institution's bundles is complete in the blocks that the node has committed."""
    await wait_until_visible(session.rpc)
    bundle_state = await session.state(records.BUNDLES, session.identity, bundle_id)
    return bundle_state is not None and bundle_state.complete


async def _resume(session: Session, journal: IntakeJournal, started_import: StartedImport) -> bool:
    if started_import.closing is None:
        return False
    outbox = Outbox[Closing](session, BundleOutbox(journal, started_import.bundle))
    try:
        return await outbox.resume(Closing(started_import.closing)) is not None
    except Refused as refusal:
        if not refusal.code.startswith("chain."):
            raise
    # The transaction has expired and this node lacks the blocks of that time, so check the state.
    await asyncio.to_thread(journal.abandon, started_import.bundle)
    return await is_complete(session, started_import.bundle)
