"""Find the imported records whose envelopes no node has, so that importing their file again can restore them."""

from __future__ import annotations

from collections.abc import Iterable

from consilium.client.operations.records.durability import durability_of
from consilium.client.session import Session
from consilium.contracts.writing import corrections
from consilium.ingest.matching.fingerprints import RecordFingerprint


async def _may_have_lost_records(session: Session) -> bool:
    """Return whether the institution's node lacks envelopes, or has not finished looking for them.

    An author keeps all its envelopes, so none of its records can be lost otherwise.
    """
    section = (await session.rpc.status()).get("replication")
    return section is not None and bool(section["missing"] or section["verified_ms"] is None)


async def lost_records(session: Session, imported: Iterable[RecordFingerprint]) -> frozenset[bytes]:
    """Return the ids of the records that the author and all custodians lack, and that no correction has replaced."""
    asked = list({one.record: None for one in imported if one.record and not one.withdrawal})
    if not asked or not await _may_have_lost_records(session):
        return frozenset()
    lost = [bytes(one.record) for one in await durability_of(session.rpc, asked) if one.lost]
    versions = await session.states(corrections.VERSIONS, lost) if lost else []
    return frozenset(
        one for one, version in zip(lost, versions, strict=True) if not version or not version.later
    )
