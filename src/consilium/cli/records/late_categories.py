"""Protect the stored records that an import has made sensitive, or wait for the gateway that is doing so.

For example, `records import` brings an HIV order whose result is already in the chart. An institution need not run a
gateway, so the command does the work of the job `categories.charts` for the charts that it has changed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from functools import partial
from typing import Final

from consilium.cli.records.import_workers import Importer
from consilium.client.session import Session
from consilium.ingest.managed_accounts import ManagedAccounts
from consilium.ingest.matching import dependencies
from consilium.ingest.reclassification.with_journal import protect_queued
from consilium.ledger.errors import Refused

CHARTS_NAMED_MAX: Final = 10


async def protect_dependents(importer: Importer, patients: Collection[bytes]) -> Refused | None:
    """Classify those of the charts again that are queued. If some fail, they stay queued, and the error is returned."""
    journal, database = importer.journal, importer.journal.database
    if not (queued_patients := await database.run(dependencies.queued_among, database, patients)):
        return None
    from consilium.gateway.shared.categories.reclassifier import Reclassifier
    from consilium.gateway.shared.files.wiring import content_store

    failures = []
    async with importer.node.connect() as (rpc, genesis):
        session = Session(rpc, genesis, importer.institution)
        contents = content_store(session, database, database.folder)
        unlocked = importer.accounts if isinstance(importer.accounts, ManagedAccounts) else None
        reclassifier = await asyncio.to_thread(Reclassifier, session, journal, contents, unlocked)
        for patient in queued_patients:
            try:
                await protect_queued(session, journal, patient, partial(reclassifier.reclassify, patient))
            except Refused as refusal:
                failures.append(f"{patient.hex()} ({refusal.code})")
    if not failures:
        return None
    return Refused(
        "bundle.not_protected",
        f"Earlier records may have become sensitive, but are not protected yet. Charts affected: {len(failures)}, "
        f"including {', '.join(failures[:CHARTS_NAMED_MAX])}. Start the gateway, or repeat the import without "
        "--again after five minutes.",
    )
