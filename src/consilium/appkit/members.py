"""Tell another member about one of its records outside the ledger, and put such news in the clinicians' inbox.

    members.send(transaction, Notice(issuer, "prescription.stop", patient, order_record), now_ms)

The addressee's job takes the notice with `received`, and calls `finish` in the transaction that acts on it. Those
functions are the ones of `database.member_notices`, and `add_to_inbox` is `database.inbox.add`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.operations.charts.moving import open_own
from consilium.client.session import Session
from consilium.contracts.records import records
from consilium.contracts.writing import reasons
from consilium.database.inbox import Item, Kind, Part, add as add_to_inbox
from consilium.database.member_notices import Notice, finish_unchanged as finish, received, send
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

__all__ = [
    "STORES",
    "Item",
    "Kind",
    "Notice",
    "Origin",
    "Part",
    "add_to_inbox",
    "finish",
    "has_write_basis",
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
