"""Find a record's past readers in the ledger's access log, so that they can be notified of a change."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from consilium.client.operations.network.history import AccessLine, accesses_of, in_parts
from consilium.client.session import Session
from consilium.contracts.access import access
from consilium.contracts.records import records
from consilium.contracts.writing import corrections


@dataclass(frozen=True, slots=True)
class ReadBy:
    """One decision that allowed a reader to access a record. `institution` is the reader's employer.

    `released` says whether any custodian attested a release under it. `transaction`, `operation` and `verdict`
    locate the verdict.
    """

    reader: bytes
    institution: bytes | None
    purpose: str
    basis: str
    time_ms: int
    transaction: bytes
    released: bool
    operation: int = 0
    verdict: int = 0


async def readers_of(
    session: Session, patient: bytes, wanted: Mapping[bytes, records.Record]
) -> dict[bytes, tuple[ReadBy, ...]]:
    """Return, for each of a patient's records, the decisions that allowed reading it, oldest first.

    The author's reads of its own records bypass the ledger and are not listed.

    Args:
        patient: The patient's id.
        wanted: The records' state entries by id.

    Returns:
        The decisions by record id, with an empty tuple if no decision allowed the record.
    """
    compartments = {record_state.compartment for record_state in wanted.values()}
    access_entries = [
        access_entry
        for access_entry in await accesses_of(session.rpc, patient)
        if access_entry.allow and access_entry.compartment in compartments
    ]

    async def verdict_of(access_entry: AccessLine) -> access.Verdict | None:
        decision = await session.state(
            access.DECISIONS, access_entry.transaction, access.operation_bytes(access_entry.operation)
        )
        return None if decision is None else decision.verdicts[access_entry.verdict]

    verdicts = await in_parts(access_entries, verdict_of)
    return {
        record_id: tuple(
            ReadBy(
                access_entry.reader,
                access_entry.institution,
                access_entry.purpose,
                access_entry.basis,
                access_entry.time_ms,
                access_entry.transaction,
                any(release.records for release in access_entry.released),
                access_entry.operation,
                access_entry.verdict,
            )
            for access_entry, verdict in zip(access_entries, verdicts, strict=True)
            if verdict is not None and corrections.was_read(record_state, record_id, verdict)
        )
        for record_id, record_state in wanted.items()
    }
