"""Continue a record past the ledger's limit of versions (docs/adr/0182).

The ledger links at most VERSIONS_MAX versions in a chain. The next version starts a new chain, under an id that derives
from the id of the full chain's last version. Readers therefore join the chains without decrypting anything.

The importer uses a chain's last place for a *placeholder*, which it records in the same bundle as the next version. A
reader that does not join chains then sees a withdrawn record and a current one, instead of two current ones.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from itertools import pairwise
from typing import Final

from consilium.contracts.records import records
from consilium.contracts.writing import standing
from consilium.contracts.writing.corrections import VERSIONS, VERSIONS_MAX
from consilium.contracts.writing.writing import Written
from consilium.ledger.state import StateReader

_MASK: Final = b"next-version-ids"


def counterpart(record_id: bytes) -> bytes:
    """Convert between two record ids: that of the last version in a chain that has reached the version limit, and that
    of the first version in the chain that continues it. The function is its own inverse.

    Args:
        record_id: Either id.

    Returns:
        The other id.
    """
    return bytes(byte ^ mask for byte, mask in zip(record_id, _MASK, strict=True))


def chain_links(
    next_versions: Mapping[bytes, bytes], owners: Mapping[bytes, tuple[bytes, bytes]]
) -> dict[bytes, bytes]:
    """Find the records that reached the ledger's limit of versions and that their author has continued in a new version
    chain.

    Args:
        next_versions: The id of each corrected record's next version.
        owners: The patient and author of each readable record.

    Returns:
        The first version of the next chain, for the last version of each continued chain. The links form no cycle.
    """
    corrections, links = set(next_versions.values()), {}
    first_versions = next_versions.keys() - corrections
    last_by_first = {
        chain[0]: chain[-1]
        for first_version in first_versions
        if len(chain := chain_from(first_version, next_versions)) == VERSIONS_MAX
    }
    for first_version in last_by_first.keys() - {
        counterpart(last_version) for last_version in last_by_first.values()
    }:
        last_version = last_by_first.get(first_version)
        while (
            last_version is not None and (next_first_version := counterpart(last_version)) not in corrections
        ):
            if last_version in owners and owners.get(next_first_version) == owners[last_version]:
                links[last_version] = next_first_version
            last_version = last_by_first.get(next_first_version)
    return links


def chain_from(first_version: bytes, next_versions: Mapping[bytes, bytes]) -> list[bytes]:
    """Follow a record's corrections.

    Args:
        first_version: The record's id.
        next_versions: The id of each corrected record's next version.

    Returns:
        The record and its later versions, oldest first.
    """
    chain = [first_version]
    while chain[-1] in next_versions:
        chain.append(next_versions[chain[-1]])
    return chain


def next_chain(state: StateReader, last_version: bytes, visited_versions: Collection[bytes]) -> bytes | None:
    """Find the record that continues a version chain which has reached the ledger's limit of versions.

    Args:
        state: The ledger's state.
        last_version: The id of the chain's last version.
        visited_versions: The versions that the caller has already visited, which ends a cycle.

    Returns:
        The first version of the next chain, or None if the chain is not full or has not been continued.
    """
    version, next_first_version = VERSIONS.get(state, last_version), counterpart(last_version)
    if version is None or version.number < VERSIONS_MAX or next_first_version in visited_versions:
        return None
    last_record, next_record = (
        records.RECORDS.get(state, last_version),
        records.RECORDS.get(state, next_first_version),
    )
    if last_record is None or next_record is None or last_record.author != next_record.author:
        return None
    bundle, next_version = (
        records.BUNDLES.get(state, next_record.author, next_record.bundle),
        VERSIONS.get(state, next_first_version),
    )
    is_first = next_version is None or next_version.earlier is None
    is_recorded = (
        bundle is not None and bundle.complete and bundle.patient == records.patient_of(state, last_record)
    )
    return next_first_version if is_first and is_recorded else None


def standing_of(state: StateReader, record_id: bytes) -> Written | None:
    """Find a record's basis for writing. A correction without one has that of its earlier versions, in any chain.

    Args:
        state: The ledger's state.
        record_id: The record's id.

    Returns:
        The basis, or None if the network did not yet require one.
    """
    return standing.standing_of(state, record_id, _earlier_in_any_chain)


def _earlier_in_any_chain(state: StateReader, record_id: bytes) -> bytes | None:
    if (earlier_id := standing.earlier_version(state, record_id)) is not None:
        return earlier_id
    last_version = counterpart(record_id)
    return last_version if next_chain(state, last_version, ()) == record_id else None


def standings(
    bases: Mapping[bytes, Written | None], next_versions: Mapping[bytes, bytes]
) -> dict[bytes, Written | None]:
    """Compute `standing_of` for all records of a chart.

    Args:
        bases: The basis of each record's bundle, by the record's id.
        next_versions: The id of each corrected record's next version, including the links between chains.

    Returns:
        Each record's standing, by its id.
    """
    standing_by_record = dict(bases)
    for first_version in next_versions.keys() - set(next_versions.values()):
        for earlier_id, later_id in pairwise(chain_from(first_version, next_versions)):
            if earlier_id in bases and later_id in bases:
                standing_by_record[later_id] = standing.inherit(
                    bases[later_id], standing_by_record[earlier_id]
                )
    return standing_by_record
