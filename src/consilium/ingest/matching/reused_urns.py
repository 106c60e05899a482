"""Give an entry a URN of its own if its bundle reuses the `urn:` full URL of another resource in the chart.

A URN names an entry only within its bundle. For example, a sender may call the drug of every order `urn:uuid:…04`.
Readers see records from many bundles, and some records may be withheld or erased, so they cannot always tell which drug
an order meant. The importer therefore keeps the URNs in a chart unique.
"""

from __future__ import annotations

import hashlib
import uuid
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.record_index import RecordIndex, Versions
from consilium.ingest.readers.reference_names import references_in

DEPTH_MAX: Final = 8
"""The length of the chains of references on which a new URN depends."""


class UrnEntry(NamedTuple):
    """An entry of a batch. `has_identity` means that other content under its name makes a new version."""

    fingerprint: RecordFingerprint
    raw: bytes
    has_identity: bool


def new_urns(entries: Sequence[UrnEntry], index: RecordIndex) -> dict[str, str]:
    """Map each reused URN to its replacement, which is the same whenever the sender repeats the bundle."""
    entries_by_urn = {
        entry.fingerprint.reference: entry
        for entry in entries
        if entry.fingerprint.reference.startswith("urn:")
        and entry.fingerprint.kind != "Patient"
        and not (entry.fingerprint.key or entry.fingerprint.source)  # A converter derives unique URNs.
    }
    holders_by_urn: dict[str, list[Versions]] = {}
    for versions in index.resources if entries_by_urn else ():
        for urn in {version.reference for version in versions} & entries_by_urn.keys():
            holders_by_urn.setdefault(urn, []).append(versions)
    matches_by_urn = {
        urn: [_is_same(entries_by_urn[urn], versions) for versions in holders]
        for urn, holders in holders_by_urn.items()
    }
    reused_urns = {urn for urn, matches in matches_by_urn.items() if not all(matches)}
    # An earlier release may have recorded this very bundle under the reused URNs.
    if not reused_urns or all(any(matches_by_urn.get(urn, ())) for urn in entries_by_urn):
        return {}
    targets_by_urn = {
        urn: [target for target in references_in(entry.raw) if target in entries_by_urn]
        for urn, entry in entries_by_urn.items()
        if urn in holders_by_urn and not entry.has_identity
    }
    # Two orders with the same bytes are different if their drugs are.
    for _ in range(DEPTH_MAX):
        reused_urns |= {urn for urn, targets in targets_by_urn.items() if not reused_urns.isdisjoint(targets)}
    return _derive(reused_urns, entries_by_urn, targets_by_urn)


def _is_same(entry: UrnEntry, versions: Versions) -> bool:
    fingerprint = entry.fingerprint
    return any(
        fingerprint.content == version.content
        or (
            entry.has_identity
            and (fingerprint.name == version.name or set(fingerprint.identifiers) & set(version.identifiers))
        )
        for version in versions
    )


def _derive(
    urns: set[str], entries_by_urn: Mapping[str, UrnEntry], targets_by_urn: Mapping[str, Sequence[str]]
) -> dict[str, str]:
    digests = {}
    for urn in urns:
        fingerprint, _, has_identity = entries_by_urn[urn]
        digests[urn] = urn.encode() + (fingerprint.name if has_identity else fingerprint.content)
    for _ in range(DEPTH_MAX):
        digests = {
            urn: hashlib.sha256(
                digest + b"".join(digests.get(target, b"") for target in targets_by_urn.get(urn, ()))
            ).digest()
            for urn, digest in digests.items()
        }
    return {urn: uuid.UUID(bytes=digest[:16], version=4).urn for urn, digest in digests.items()}
