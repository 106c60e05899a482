"""Continue a record past the ledger's limit of versions (docs/adr/0103).

The ledger links at most VERSIONS_MAX versions in a chain. The next version starts a new chain, under an id that derives
from the id of the full chain's last version. Readers therefore join the chains without decrypting anything.

The importer uses a chain's last place for a *placeholder*, which it records in the same bundle as the next version. A
reader that does not join chains then sees a withdrawn record and a current one, instead of two current ones.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from consilium.contracts.records import records
from consilium.contracts.writing.corrections import VERSIONS, VERSIONS_MAX
from consilium.ledger.state import StateReader

_MASK: Final = b"next-version-ids"


def counterpart(record: bytes) -> bytes:
    """Map the id of a full chain's last version to that of the next chain's first version, and the reverse.

    Args:
        record: Either id.

    Returns:
        The other id.
    """
    return bytes(one ^ mask for one, mask in zip(record, _MASK, strict=True))


def chain_links(
    later: Mapping[bytes, bytes], owners: Mapping[bytes, tuple[bytes, bytes]]
) -> dict[bytes, bytes]:
    """Find the full chains that their author has continued.

    Args:
        later: The id of each corrected record's next version.
        owners: The patient and author of each readable record.

    Returns:
        The first version of the next chain, for the last version of each continued chain. The links form no cycle.
    """
    corrections, links = set(later.values()), {}
    firsts = later.keys() - corrections
    lasts = {chain[0]: chain[-1] for one in firsts if len(chain := chain_from(one, later)) == VERSIONS_MAX}
    for first in lasts.keys() - {counterpart(one) for one in lasts.values()}:
        last = lasts.get(first)
        while last is not None and (following := counterpart(last)) not in corrections:
            if last in owners and owners.get(following) == owners[last]:
                links[last] = following
            last = lasts.get(following)
    return links


def chain_from(first: bytes, later: Mapping[bytes, bytes]) -> list[bytes]:
    """Follow a record's corrections.

    Args:
        first: The record's id.
        later: The id of each corrected record's next version.

    Returns:
        The record and its later versions, oldest first.
    """
    chain = [first]
    while chain[-1] in later:
        chain.append(later[chain[-1]])
    return chain


def next_chain(state: StateReader, last: bytes, seen: Collection[bytes]) -> bytes | None:
    """Find the record that continues a chain.

    Args:
        state: The ledger's state.
        last: The id of the chain's last version.
        seen: The versions that the caller has already visited, which ends a cycle.

    Returns:
        The first version of the next chain, or None if the chain is not full or has not been continued.
    """
    version, following = VERSIONS.get(state, last), counterpart(last)
    if version is None or version.number < VERSIONS_MAX or following in seen:
        return None
    old, new = records.RECORDS.get(state, last), records.RECORDS.get(state, following)
    if old is None or new is None or old.author != new.author:
        return None
    bundle, own = records.BUNDLES.get(state, new.author, new.bundle), VERSIONS.get(state, following)
    is_first = own is None or own.earlier is None
    is_recorded = bundle is not None and bundle.complete and bundle.patient == records.patient_of(state, old)
    return following if is_first and is_recorded else None
