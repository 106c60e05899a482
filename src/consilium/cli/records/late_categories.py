"""Protect the stored records that an import has made sensitive, if no gateway has begun to do that.

For example, `records import` brings an HIV order whose result is already in the chart. An institution need not run a
gateway, so the command does the work of the job `categories.charts` for the charts that it has changed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from typing import Final

from consilium.cli.records.import_workers import Importer
from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.ingest.matching import dependencies
from consilium.ledger.errors import Refused

PASSES: Final = 3
"""The first pass protects the records, the second their parts, and the third their old images and earlier readers."""
CLAIM_MS: Final = 300_000
"""After this time, a gateway takes over a chart that the command has not finished."""


async def protect_dependents(
    importer: Importer, now_ms: int, patients: Collection[bytes], warn: Callable[[str], object]
) -> None:
    """Classify those of the charts again that are queued. A chart that fails stays queued for a gateway."""
    database = importer.journal.database
    requests = await database.run(dependencies.claim_new, database, patients, now_ms + CLAIM_MS)

    def finish(patient: bytes) -> None:
        with database.write() as transaction:
            dependencies.finish(transaction, patient, requests[patient])

    for patient in requests:
        try:
            await _reclassify(importer, patient)
        except Refused as refusal:
            warn(
                f"WARNING: some earlier records of patient {patient.hex()} have become sensitive, but are not "
                f"protected yet ({refusal.code}). Start the gateway, which finishes that."
            )
        else:
            await database.run(finish, patient)


async def _reclassify(importer: Importer, patient: bytes) -> None:
    from consilium.gateway.categories.reclassifier import Reclassifier
    from consilium.gateway.files.wiring import content_store

    async with importer.node.connect() as (rpc, genesis):
        session, database = Session(rpc, genesis, importer.institution), importer.journal.database
        contents = content_store(session, database, database.folder)
        reclassifier = await asyncio.to_thread(Reclassifier, session, importer.journal, contents)
        for _ in range(PASSES):
            await wait_until_visible(rpc)
            await reclassifier.reclassify(patient)
