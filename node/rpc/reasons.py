"""The RPC method `records.reasons`, which explains the basis on which records were written, for JSON-only clients."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Any, Final

import msgspec

from consilium.client.certified_state import CertifiedState
from consilium.client.continuations import standing_of
from consilium.client.rpc.values import Hex16
from consilium.contracts.descriptions import describe_written
from consilium.contracts.records.records import RECORDS
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.dispatch import Context, Method

RECORDS_PER_CALL_MAX: Final = 256


class ReasonsParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `records.reasons`."""

    records: Annotated[list[Hex16], msgspec.Meta(min_length=1, max_length=RECORDS_PER_CALL_MAX)]


async def reasons(context: Context, params: ReasonsParams) -> Any:
    return {"records": [await _reason(context.api, record_id) for record_id in params.records]}


async def _reason(api: NodeApi, record_id: Hex16) -> dict[str, Any]:
    """Return the write basis of one record. `author` is null if the record is unknown."""
    raw, _ = await api.state(RECORDS.key(record_id))
    stored_record = None if raw is None else RECORDS.decode(raw)
    if stored_record is None:
        return {"record": record_id, "author": None}
    write_basis = await CertifiedState(api).judge(partial(standing_of, record_id=bytes(record_id)))
    return {
        "record": record_id,
        "author": Hex16(stored_record.author),
        "confirmed": None if write_basis is None else write_basis.is_confirmed,
        "hidden": write_basis is not None and write_basis.is_hidden,
        "reason": None if write_basis is None else write_basis.reason,
        "why": describe_written(write_basis),
    }


REASONS: Final = Method(
    "records.reasons", "Explain the basis on which records were written.", ReasonsParams, reasons
)
