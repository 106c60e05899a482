"""Read the sensitive records that a reader may see, without revealing on the ledger which of them the reader is
interested in.
"""

from __future__ import annotations

from dataclasses import dataclass

from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.access import COPIED_S, Opened
from consilium.client.operations.charts.charts import BY_HAND, Asker, read_records
from consilium.client.operations.charts.scope import scope_of
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.session import Session


@dataclass(frozen=True, slots=True)
class SensitiveRecords:
    """The current, confirmed sensitive records that the custodians have released, oldest first.

    Attributes:
        opened: Each record's ledger entry and content.
        large: The ids of the permitted records that are too large for memory. `files.read` downloads them.
    """

    opened: tuple[tuple[RecordLine, Opened], ...] = ()
    large: frozenset[bytes] = frozenset()


async def read_sensitive(
    session: Session, purpose: str, patient: bytes, asker: Asker = BY_HAND
) -> SensitiveRecords:
    """Request all of a patient's sensitive records that the reader's consents could cover.

    The custodians leave out the records that a consent's encrypted conditions exclude. If there is nothing to request,
    the compartments are requested instead, so that the attempt appears in the patient's access log.

    Args:
        session: The reader's session.
        purpose: The purpose of use code.
        patient: The patient's id.
        asker: The application and automation flag for the access log.

    Returns:
        The released records. There are none if the patient is unknown or the ledger denies access.

    Raises:
        Refused: as `charts.read_records`, if a permitted record cannot be read.
    """
    scope = await scope_of(session, purpose, patient)
    permitted_compartments = scope.permitted.intersection(scope.sensitive)
    lines = await records_of(session.rpc, patient)
    confirmed_lines = [
        line
        for line in lines
        if line.visible and not line.is_placeholder and (line.written is None or line.written.is_confirmed)
    ]
    requested_lines = [
        line
        for line in newest_lines(lines, confirmed_lines)
        if permitted_compartments.issuperset((line.compartment, *line.also))
    ]
    if not requested_lines and scope.sensitive:
        await reading.request(
            session,
            purpose,
            compartments=sorted(permitted_compartments or scope.sensitive),
            application=asker.application,
            automated=asker.automated,
        )
    records_by_id: dict[bytes, Opened] = {}
    large_ids: set[bytes] = set()
    record_ids = [line.record for line in requested_lines]
    async for slice_ in read_records(
        session, (), purpose, record_ids, asker, patience_s=COPIED_S, with_files=True
    ):
        records_by_id.update((record.record, record) for record in slice_.opened)
        large_ids.update(slice_.files)
    return SensitiveRecords(
        tuple((line, records_by_id[line.record]) for line in requested_lines if line.record in records_by_id),
        frozenset(large_ids),
    )
