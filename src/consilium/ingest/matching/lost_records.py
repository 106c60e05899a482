"""Find the imported records whose envelopes no node has, so that receiving their content again can restore them."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final

from consilium.client.operations.records.durability import durability_of
from consilium.client.session import Session
from consilium.contracts.records import records, tombstones
from consilium.contracts.writing import corrections
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.transient_errors import is_transient_error

STATUS_CACHE_S: Final = 5.0
"""How long the ingestion queue relies on the node's last statement about missing envelopes."""


class LostRecordFinder:
    """Finds lost records for the ingestion queue, which asks about every duplicate and so needs a cheap answer."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._may_have_lost = False
        self._expires_s = -math.inf

    async def among(self, record_ids: Iterable[bytes]) -> frozenset[bytes]:
        """Return those of the records that no node has, and that no correction has replaced.

        Raises:
            Refused: A transient error. After any other error, no record counts as lost.
        """
        session, unique_ids = self._session, list(dict.fromkeys(record_ids))
        try:
            if monotonic_s() >= self._expires_s:
                self._may_have_lost = await _may_have_lost_records(session)
                self._expires_s = monotonic_s() + STATUS_CACHE_S
            if not (unique_ids and self._may_have_lost):
                return frozenset()
            # The own node answers first, so that a slow custodian does not delay ordinary duplicates.
            states = await session.states(records.RECORDS, unique_ids)
            absent_ids = [
                record_id
                for record_id, record in zip(unique_ids, states, strict=True)
                if record is not None and not await is_intact(session, record)
            ]
            return await _lost_everywhere(session, absent_ids)
        except Refused as refusal:
            if is_transient_error(refusal):
                raise
            return frozenset()


async def is_intact(session: Session, record: records.Record) -> bool:
    """Return whether the institution's node has a record's envelope, or the record is erased."""
    if record.envelope == tombstones.BLANK:
        return True
    try:
        await session.rpc.get_envelope(record.envelope)
    except Refused as refusal:
        if refusal.code not in ("vault.unknown", "vault.oversized", "vault.deleted"):
            raise
        return refusal.code != "vault.unknown"
    return True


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
    return await _lost_everywhere(session, record_ids)


async def _lost_everywhere(session: Session, record_ids: Sequence[bytes]) -> frozenset[bytes]:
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
