"""Find the imported records whose envelopes no node has, so that importing their file again can restore them."""

from __future__ import annotations

from collections.abc import Iterable

from consilium.client.operations.records.durability import durability_of
from consilium.client.session import Session
from consilium.contracts.writing import corrections
from consilium.ingest.matching.fingerprints import RecordFingerprint


async def _may_have_lost_records(session: Session) -> bool:
    """Return whether the institution's node lacks envelopes, or has not finished checking for missing ones.

    An author's node stores the envelopes of all its records, so none of them is lost if that node has every envelope.
    """
    replication_status = (await session.rpc.status()).get("replication")
    return replication_status is not None and bool(
        replication_status["missing"] or replication_status["verified_ms"] is None
    )


async def lost_records(session: Session, fingerprints: Iterable[RecordFingerprint]) -> frozenset[bytes]:
    """Return the ids of the records that the author and all custodians lack, and that no correction has replaced."""
    record_ids = list(
        {
            fingerprint.record: None
            for fingerprint in fingerprints
            if fingerprint.record and not fingerprint.withdrawal
        }
    )
    if not record_ids or not await _may_have_lost_records(session):
        return frozenset()
    lost_ids = [
        bytes(durability.record)
        for durability in await durability_of(session.rpc, record_ids)
        if durability.lost
    ]
    versions = await session.states(corrections.VERSIONS, lost_ids) if lost_ids else []
    return frozenset(
        record_id
        for record_id, version in zip(lost_ids, versions, strict=True)
        if not version or not version.later
    )
