"""Keep a feed or a file from bringing a record back to the chart from which it was moved to another patient."""

from __future__ import annotations

from typing import Final

from consilium.ingest.matching.chart_changes import DeduplicationResult, UnresolvedChange
from consilium.ingest.matching.fingerprints import RecordFingerprint, Withdrawal, derived_references, parse
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.validation.sender_addresses import base_in

CHANGED_AFTER_MOVE: Final = (
    "The sender changed a record that has been moved from this chart to another patient's. The change was not "
    "recorded. Ask a clinician to correct the record in the chart that has it now."
)


def drop_returning(changes: DeduplicationResult, index: RecordIndex) -> None:
    """Remove the new versions of moved records from `changes`, with the originals that contain them.

    `index` must already have the changes. The FHIR endpoint decides for its own senders.
    """
    moved_references: set[str] = set()
    for record_id in changes.same.values():
        if (versions := index.find(record_id)) and _is_moved(versions[-1]):
            moved_references.update(version.reference for version in versions)
    returning_ids = set()
    for new in changes.fingerprints:
        if not new.earlier or base_in(new.reference) is not None:
            continue
        earlier_versions = [version for version in index.find(new.earlier) if version.record != new.record]
        if earlier_versions and _is_moved(earlier_versions[-1]):
            returning_ids.add(new.record)
            moved_references.add(new.reference)
            if all((old.essence or old.content) != (new.essence or new.content) for old in earlier_versions):
                label = f"{new.kind} {new.earlier.hex()}"
                key = b"moved" + (new.source or new.name + new.content)  # A message gets only one notice.
                changes.unresolved.append(UnresolvedChange(key, label, CHANGED_AFTER_MOVE))
    if not moved_references:
        return
    changes.older += changes.drop(returning_ids)
    # Only the chart that received a moved record has it.
    changes.numbered_records = [
        numbered for numbered in changes.numbered_records if numbered.record not in returning_ids
    ]
    changes.older += changes.drop(
        {
            new.record
            for new, payload in zip(changes.fingerprints, changes.payloads, strict=True)
            if new.is_original and not moved_references.isdisjoint(derived_references(parse(payload.raw)))
        }
    )


def _is_moved(version: RecordFingerprint) -> bool:
    """Return whether a version ends a moved resource. The FHIR endpoint asks for an erasure only in a move."""
    return version.withdrawal is Withdrawal.ERASED and base_in(version.reference) is not None
