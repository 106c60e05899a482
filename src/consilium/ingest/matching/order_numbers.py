"""Match the versions of an order, report or result whose messages carry different order numbers.

An order has a placer's number and a filler's number, and a message may carry either or both. A key uses only one of
them, so one resource can have two keys. A message with both numbers states the other key as its `alias`.
"""

from __future__ import annotations

from collections.abc import Iterator

from consilium.ingest.matching.fingerprints import RecordFingerprint, Stage
from consilium.ingest.matching.ordering import supersedes
from consilium.ingest.matching.record_index import RecordIndex, Versions


def outdated_duplicates(index: RecordIndex) -> Iterator[tuple[Versions, Versions]]:
    """Yield each order, report or result that has a newer version under its other order number (placer's or filler's).

    Each item has the versions of the newer resource and of the outdated one.
    """
    resources_by_alias: dict[bytes, list[Versions]] = {}
    for versions in index.resources:
        if versions and versions[-1].alias:
            resources_by_alias.setdefault(versions[-1].alias, []).append(versions)
    for alias, (aliasing_versions, *rival_resources) in resources_by_alias.items():
        aliased_versions = index.find(alias)
        # A number that several orders share identifies none of them.
        if (
            rival_resources
            or aliased_versions is aliasing_versions
            or not aliasing_versions
            or not aliased_versions
            or _have_different_codes(aliasing_versions[-1], aliased_versions[-1])
        ):
            continue
        newer, older = (
            (aliasing_versions, aliased_versions)
            if supersedes(aliasing_versions[-1], aliased_versions)
            else (aliased_versions, aliasing_versions)
        )
        is_sender_version = not newer[-1].withdrawal or newer[-1].stage is Stage.RETRACTED
        if is_sender_version and not older[-1].withdrawal:
            yield newer, older


def _have_different_codes(first: RecordFingerprint, second: RecordFingerprint) -> bool:
    """Return whether two resources have different codes, such as two medications."""
    return bool(first.codes and second.codes) and first.codes.isdisjoint(second.codes)
