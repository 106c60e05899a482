"""Read the sensitive records that a reader may see, without showing on the ledger which of them the reader wants."""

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
    permitted = scope.permitted.intersection(scope.sensitive)
    lines = await records_of(session.rpc, patient)
    shown = [
        one
        for one in lines
        if one.visible and not one.is_placeholder and (one.written is None or one.written.is_confirmed)
    ]
    wanted = [one for one in newest_lines(lines, shown) if permitted.issuperset((one.compartment, *one.also))]
    if not wanted and scope.sensitive:
        await reading.request(
            session,
            purpose,
            compartments=sorted(permitted or scope.sensitive),
            application=asker.application,
            automated=asker.automated,
        )
    opened: dict[bytes, Opened] = {}
    large: set[bytes] = set()
    identifiers = [one.record for one in wanted]
    async for part in read_records(
        session, (), purpose, identifiers, asker, patience_s=COPIED_S, with_files=True
    ):
        opened.update((one.record, one) for one in part.opened)
        large.update(part.files)
    return SensitiveRecords(
        tuple((one, opened[one.record]) for one in wanted if one.record in opened), frozenset(large)
    )
