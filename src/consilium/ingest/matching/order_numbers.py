"""Match the versions of an order, report or result whose messages carry different order numbers.

An order has a placer's number and a filler's number, and a message may carry either or both. A key uses only one of
them, so one resource can have two keys. A message with both numbers states the other key as its `alias`.
"""

from __future__ import annotations

from collections.abc import Iterator

from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage
from consilium.ingest.matching.ordering import supersedes
from consilium.ingest.matching.record_index import RecordIndex, Versions


def outdated_duplicates(index: RecordIndex) -> Iterator[tuple[tuple[int, int], Versions]]:
    """Yield each resource that has a newer version under its other key, with the later of their two times."""
    claims: dict[bytes, list[Versions]] = {}
    for versions in index.resources:
        if versions and versions[-1].alias:
            claims.setdefault(versions[-1].alias, []).append(versions)
    for alias, (own, *others) in claims.items():
        other = index.find(alias)
        # A number that several orders share identifies none of them.
        if others or other is own or not own or not other or _differ(own[-1], other[-1]):
            continue
        newer, older = (own, other) if supersedes(own[-1], other) else (other, own)
        is_stated = not newer[-1].withdrawal or newer[-1].stage is Stage.RETRACTED
        if is_stated and not older[-1].withdrawal:
            yield max(newer[-1].sent_at, older[-1].sent_at), older


def _differ(one: RecordFingerprint, other: RecordFingerprint) -> bool:
    """Return whether two resources have different codes, such as two medications."""
    return bool(one.codes and other.codes) and one.codes.isdisjoint(other.codes)
