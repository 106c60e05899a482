"""Tell another member about one of its records outside the ledger, and put such news in the clinicians' inbox.

    members.send(transaction, Notice(issuer, "prescription.stop", patient, order_record), now_ms)

The addressee's job takes the notice with `received`, and calls `finish` in the transaction that acts on it. Those
functions are the ones of `database.member_notices`, and `add_to_inbox` is `database.inbox.add`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.charts.moving import open_own
from consilium.client.operations.network.history import records_of
from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.contracts.writing import reasons
from consilium.contracts.writing.corrections import CORRECTED, Corrected
from consilium.database import DatabaseTransaction
from consilium.database.inbox import Item, Kind, Part, add as add_to_inbox
from consilium.database.jobs.follower import Follower
from consilium.database.member_notices import Notice, finish_unchanged as finish, received, send
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_BYTES_MAX, Event
from consilium.runtime.transient_errors import is_node_error

if TYPE_CHECKING:
    from consilium.appkit.route_context import JobContext

__all__ = [
    "STORES",
    "Corrected",
    "Item",
    "Kind",
    "Notice",
    "Origin",
    "Part",
    "add_to_inbox",
    "corrections_follower",
    "finish",
    "has_write_basis",
    "newest_corrections",
    "origins_of",
    "read_own",
    "received",
    "send",
]

STORES: Final = ("consilium.database.member_notices", "consilium.database.inbox")
"""The modules to list in the `after` of a `StoreSchema` whose transactions call these functions."""


class Origin(NamedTuple):
    """Who wrote a record, and for whom. `sensitive_compartments` is empty if the record is general."""

    author: bytes
    patient: bytes
    sensitive_compartments: frozenset[bytes]


async def origins_of(session: Session, record_ids: Sequence[bytes]) -> dict[bytes, Origin]:
    """Return the origin of each of the records that the ledger has. Raises Refused `rpc.*`."""
    states = zip(record_ids, await session.states(records.RECORDS, record_ids), strict=True)
    records_by_id = {record_id: record for record_id, record in states if record is not None}
    compartment_ids = [record.compartment for record in records_by_id.values()]
    compartments = await session.states(records.COMPARTMENTS, compartment_ids) if compartment_ids else []
    return {
        record_id: Origin(
            record.author,
            compartment.patient,
            frozenset(() if compartment.general else (record.compartment, *record.also)),
        )
        for (record_id, record), compartment in zip(records_by_id.items(), compartments, strict=True)
        if compartment is not None
    }


async def has_write_basis(session: Session, institution: bytes, patient: bytes) -> bool:
    """Return whether a new record of an institution would be confirmed in this chart. Raises Refused `rpc.*`."""
    reason = await CertifiedState(session.rpc).judge(
        lambda state: reasons.reason_of(state, institution, patient, session.clock_ms)
    )
    return reason.kind != reasons.NONE


async def read_own(session: Session, record_id: bytes) -> dict[str, Any]:
    """Return one of the institution's own resources, which is empty if it is unreadable. Raises Refused `rpc.*`."""
    record = await session.state(records.RECORDS, record_id)
    if record is None or record.author != session.identity:
        return {}
    try:
        return msgspec.json.decode((await open_own(session, record_id, record)).payload, type=dict[str, Any])
    except (Refused, msgspec.DecodeError, UnicodeDecodeError) as error:
        if isinstance(error, Refused) and is_node_error(error):
            raise
        return {}


async def newest_corrections(session: Session, patient: bytes) -> list[tuple[Corrected, int]]:
    """Return the last correction of each own record in a chart, with its time. Raises Refused `rpc.*`."""
    lines = await records_of(session.rpc, patient)
    times_ms = {
        line.record: line.anchored_ms
        for line in lines
        if line.later is None and line.author == session.identity
    }
    return [
        (Corrected(line.later, line.record, patient), times_ms[line.later])
        for line in lines
        if line.later and line.later in times_ms
    ]


def corrections_follower[Findings](
    context: JobContext,
    name: str,
    load_bookmark: Callable[[DatabaseTransaction], str | None],
    save_bookmark: Callable[[DatabaseTransaction, str], object],
    find: Callable[[Corrected], Awaitable[Findings]],
    apply: Callable[[DatabaseTransaction, Findings], object],
) -> Follower[Findings]:
    """Return a `Follower` of the corrections that the institution makes from now on. A job calls its `run_once`."""

    def correction_of(event: Event) -> Corrected:
        return codec.decode(event.data, Corrected, EVENT_BYTES_MAX)

    return Follower(
        name=name,
        database=context.database,
        rpc=context.session.rpc,
        clock_ms=lambda: context.session.clock_ms,
        kinds=[CORRECTED.name],
        load_bookmark=load_bookmark,
        save_bookmark=save_bookmark,
        find=lambda entry: find(correction_of(entry.event)),
        apply=apply,
        patient_of=lambda event: correction_of(event).patient,
        subject=context.session.identity,
        starts_now=True,
    )
