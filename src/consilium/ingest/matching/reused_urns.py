"""Find the entries that only look like duplicates, because their bundle reuses a `urn:` full URL.

Two orders can have the same bytes and different drugs if both refer to one URN. A reader resolves that URN within
the order's own bundle, so the order and its drug must be recorded together.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.record_index import RecordIndex

_URN: Final = re.compile(rb'"(?:reference|url)"\s*:\s*"(urn:[^"\\]*)"')


def false_duplicates(
    entries: Sequence[tuple[RecordFingerprint, bytes]],
    identified_records: Collection[bytes],
    index: RecordIndex,
) -> set[bytes]:
    """Return the ids of the entries that must be recorded even if the chart has their content.

    Args:
        entries: The fingerprint and the bytes of each entry of a batch.
        identified_records: The entries that have an identity of their own, so that other content makes a new version.
        index: The chart's records.
    """
    entries_by_urn = {
        entry.reference: entry
        for entry, _ in entries
        if entry.reference.startswith("urn:")
        and entry.kind != "Patient"
        and entry.record not in identified_records
    }
    reused_ids = {
        entry.record
        for versions in (index.resources if entries_by_urn else ())
        for stored_version in versions
        if (entry := entries_by_urn.get(stored_version.reference)) is not None
        and entry.content != stored_version.content
    }
    if not reused_ids:
        return set()
    new_ids = {entry.record for entry, _ in entries if entry.content not in index.contents}
    target_ids_by_record: dict[bytes, set[bytes]] = {}
    referrer_ids_by_record: dict[bytes, set[bytes]] = {}
    for entry, raw in entries:
        for urn in _URN.findall(raw):
            if (target := entries_by_urn.get(urn.decode(errors="replace"))) is not None:
                referrer_ids_by_record.setdefault(target.record, set()).add(entry.record)
                if target.record in reused_ids:
                    target_ids_by_record.setdefault(entry.record, set()).add(target.record)
    changed_ids = _reachable(new_ids & reused_ids, referrer_ids_by_record)
    return _reachable(new_ids | changed_ids, target_ids_by_record) - new_ids


def _reachable(start_ids: set[bytes], edges: Mapping[bytes, set[bytes]]) -> set[bytes]:
    reached_ids, pending_ids = set(start_ids), list(start_ids)
    while pending_ids:
        next_ids = edges.get(pending_ids.pop(), set()) - reached_ids
        reached_ids |= next_ids
        pending_ids += next_ids
    return reached_ids
