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
    entries: Sequence[tuple[RecordFingerprint, bytes]], lasting: Collection[bytes], index: RecordIndex
) -> set[bytes]:
    """Return the ids of the entries that must be recorded even if the chart has their content.

    Args:
        entries: The fingerprint and the bytes of each entry of a batch.
        lasting: The entries that have an identity of their own, so that other content makes a new version.
        index: The chart's records.
    """
    by_urn = {
        entry.reference: entry
        for entry, _ in entries
        if entry.reference.startswith("urn:") and entry.kind != "Patient" and entry.record not in lasting
    }
    reused = {
        entry.record
        for versions in (index.resources if by_urn else ())
        for stored in versions
        if (entry := by_urn.get(stored.reference)) is not None and entry.content != stored.content
    }
    if not reused:
        return set()
    new = {entry.record for entry, _ in entries if entry.content not in index.contents}
    targets: dict[bytes, set[bytes]] = {}
    referrers: dict[bytes, set[bytes]] = {}
    for entry, raw in entries:
        for urn in _URN.findall(raw):
            if (target := by_urn.get(urn.decode(errors="replace"))) is not None:
                referrers.setdefault(target.record, set()).add(entry.record)
                if target.record in reused:
                    targets.setdefault(entry.record, set()).add(target.record)
    changed = _reachable(new & reused, referrers)
    return _reachable(new | changed, targets) - new


def _reachable(start: set[bytes], edges: Mapping[bytes, set[bytes]]) -> set[bytes]:
    reached, waiting = set(start), list(start)
    while waiting:
        following = edges.get(waiting.pop(), set()) - reached
        reached |= following
        waiting += following
    return reached
