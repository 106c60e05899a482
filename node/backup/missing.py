"""List the records and key shares that the ledger assigns to this institution, but that its stores lack.

After a restore, these are the ones that were written since the backup and that no other node has supplied.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from consilium.contracts.records import records, tombstones
from consilium.contracts.writing import corrections
from consilium.ledger.state import StateReader
from consilium.node.stores.disk import Stores
from consilium.storage import schema

LISTED_MAX: Final = 100_000
PROGRESS_RECORDS: Final = 1_024


def list_missing(
    stores: Stores,
    state: StateReader,
    institution: bytes,
    holds_share: Callable[[bytes, int], bool],
    progress: Callable[[int], None],
) -> dict[str, Any]:
    """Read the index of all anchored records, and return the first LISTED_MAX missing items and their total.

    `holds_share` is the custodian's own check. It also finds a repaired share that is in force, but is still staged.
    """
    missing_records, total = [], 0
    findings = _find_missing(stores, state, institution, holds_share, progress)
    for total, missing_record in enumerate(findings, 1):
        if total <= LISTED_MAX:
            missing_records.append(missing_record)
    return {
        "total": total,
        "missing": sorted(
            missing_records, key=lambda missing_record: (missing_record["patient"], missing_record["time_ms"])
        ),
    }


def _find_missing(
    stores: Stores,
    state: StateReader,
    institution: bytes,
    holds_share: Callable[[bytes, int], bool],
    progress: Callable[[int], None],
) -> Iterator[dict[str, Any]]:
    for scanned_count, (key, record_id) in enumerate(stores.vault.iterate(schema.ANCHORED), 1):
        if scanned_count % PROGRESS_RECORDS == 0:
            progress(scanned_count)
        record = records.RECORDS.get(state, record_id)
        if record is None or record.envelope != key[1:] or records.is_erased(state, record):
            continue
        epoch = records.EPOCHS.get(state, record.compartment, records.epoch_bytes(record.epoch))
        custodians = epoch.custodians if epoch else []
        holders = {record.author, *custodians}
        if institution not in holders:
            continue
        patient, missing_parts = records.patient_of(state, record), []
        if stores.vault.get(schema.ENVELOPE_SIZE + record.envelope) is None:
            missing_parts.append("envelope")
        if (
            institution in custodians
            and stores.shares.get(schema.share_key(record.compartment, record.epoch)) is None
            and not tombstones.shares_erased(state, patient, record.compartment, record.epoch)
            and not holds_share(record.compartment, record.epoch)
        ):
            missing_parts.append("key share")
        bundle = records.BUNDLES.get(state, record.author, record.bundle) if missing_parts else None
        if bundle is not None and bundle.complete and (len(holders) > 1 or _is_current(state, record_id)):
            yield {
                "patient": patient.hex(),
                "record": record_id.hex(),
                "time_ms": record.anchored_ms,
                "lacks": missing_parts,
                "other_holders": len(holders) - 1,
            }


def _is_current(state: StateReader, record_id: bytes) -> bool:
    """Return whether a record has no later version. Receiving a lost record again gives it one."""
    version = corrections.VERSIONS.get(state, record_id)
    return version is None or version.later is None
