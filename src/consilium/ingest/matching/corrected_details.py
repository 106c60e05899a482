"""Tell reviewers when another system replaces a registration or a record that staff have corrected."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from typing import Final

from consilium.ingest.matching import order_status
from consilium.ingest.matching.chart_changes import DeduplicationResult, UnresolvedChange
from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage
from consilium.ingest.validation.sender_addresses import base_in, sender_base

CORRECTIONS_BASE: Final = sender_base(hashlib.sha256(b"corrected details").digest()[:16])
"""The base URL under which reception's corrections are written."""
CORRECTION_REPLACED: Final = (
    "The sender has replaced a registration that reception had corrected. Check the patient's details. If the old "
    "ones have returned, correct them in the sender's system."
)
RECORD_REPLACED: Final = (
    "The sender has replaced a record that staff had corrected. Compare the two versions. If a mistake has "
    "returned, correct it in the sender's system."
)
REPETITION_SKIPPED: Final = (
    "The sender has repeated a version that this record had replaced, and the chart keeps this record. Compare the "
    "two, and correct the sender's system or the chart."
)


def report_replaced_corrections(changes: DeduplicationResult) -> None:
    """Add a notice to `changes` for each correction that a sender's version of the Patient replaces."""
    for new in changes.fingerprints:
        if new.kind != "Patient" or base_in(new.reference) == CORRECTIONS_BASE:
            continue
        for previous in changes.history.get(new.record, ())[-1:]:
            if base_in(previous.reference) == CORRECTIONS_BASE:
                label = f"Patient {previous.record.hex()}"
                changes.unresolved.append(UnresolvedChange(previous.record, label, CORRECTION_REPLACED))


def since_senders_version(
    new: RecordFingerprint, versions: Sequence[RecordFingerprint]
) -> Sequence[RecordFingerprint]:
    """Return the last version from the sender of `new`, and the manual corrections and moves that follow it.

    The journal has those as versions if it first read them after they had replaced the record. If anything else
    follows the sender's version, the result has only the newest version. A conversion whose original was lost before
    the journal read it looks like a correction, so a caller must not skip anything silently because of this result.
    """
    for position, version in reversed(list(enumerate(versions))):
        is_retracted = version.withdrawal or version.stage is Stage.RETRACTED
        if is_retracted or not version.record or base_in(version.reference) is not None:
            break
        if _is_conversion(version) if new.essence else version.name == new.name:
            return versions[position:]
        if version.source or (new.key and not version.key):  # A correction inherits the key.
            break
    return versions[-1:]


def _is_conversion(version: RecordFingerprint) -> bool:
    """Return whether a version was converted from a sender's message.

    A message that retracts anything is not stored, so its other records have an essence but no source.
    """
    return bool(
        version.source or (version.essence and version.key and version.kind not in order_status.TYPES)
    )


def report_replaced_records(changes: DeduplicationResult, correction_ids: Mapping[bytes, bytes]) -> None:
    """Add a notice for each new version that replaces a manual correction. The mapping has the new ids as keys."""
    for new in changes.fingerprints:
        if correction_id := correction_ids.get(new.record):
            label = f"{new.kind} {correction_id.hex()}"
            changes.unresolved.append(UnresolvedChange(correction_id, label, RECORD_REPLACED))
