"""List the records and key shares that the ledger assigns to this institution, and that its stores lack.

After a restore, these are the ones that were written since the backup and that no other node has supplied.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from consilium.contracts.records import records, tombstones
from consilium.ledger.state import StateReader
from consilium.node.stores.disk import Stores
from consilium.storage import schema

LISTED_MAX: Final = 100_000
PROGRESS_RECORDS: Final = 1_024


def list_missing(
    stores: Stores, state: StateReader, institution: bytes, progress: Callable[[int], None]
) -> dict[str, Any]:
    """Read the index of all anchored records, and return the first LISTED_MAX missing items and their total."""
    items, total = [], 0
    for total, item in enumerate(_missing(stores, state, institution, progress), 1):
        if total <= LISTED_MAX:
            items.append(item)
    return {"total": total, "missing": sorted(items, key=lambda one: (one["patient"], one["time_ms"]))}


def _missing(
    stores: Stores, state: StateReader, institution: bytes, progress: Callable[[int], None]
) -> Iterator[dict[str, Any]]:
    for number, (key, identifier) in enumerate(stores.vault.iterate(schema.ANCHORED), 1):
        if number % PROGRESS_RECORDS == 0:
            progress(number)
        record = records.RECORDS.get(state, identifier)
        if record is None or record.envelope != key[1:] or records.is_erased(state, record):
            continue
        epoch = records.EPOCHS.get(state, record.compartment, records.epoch_bytes(record.epoch))
        custodians = epoch.custodians if epoch else []
        holders = {record.author, *custodians}
        if institution not in holders:
            continue
        patient, lacks = records.patient_of(state, record), []
        if stores.vault.get(schema.ENVELOPE_SIZE + record.envelope) is None:
            lacks.append("envelope")
        if (
            institution in custodians
            and stores.shares.get(schema.share_key(record.compartment, record.epoch)) is None
            and not tombstones.shares_erased(state, patient, record.compartment, record.epoch)
        ):
            lacks.append("key share")
        bundle = records.BUNDLES.get(state, record.author, record.bundle) if lacks else None
        if bundle is not None and bundle.complete:
            yield {
                "patient": patient.hex(),
                "record": identifier.hex(),
                "time_ms": record.anchored_ms,
                "lacks": lacks,
                "other_holders": len(holders) - 1,
            }
