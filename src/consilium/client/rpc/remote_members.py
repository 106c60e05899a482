"""The methods that a validator's portal listener offers to members without a copy of the ledger."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.values import Hex16
from consilium.ledger.errors import Refused

ENTRIES: Final = "members.entries"
CHECK_KEY: Final = "members.check_key"
BLOCKS: Final = "members.blocks"
CALLS: Final = "members.calls"
ANSWER: Final = "members.answer"
ITEMS_PER_CALL_MAX: Final = 256


class EntriesValue(msgspec.Struct, frozen=True):
    """The result of `members.entries`: a redacted state entry, or None, for each key."""

    values: list[bytes | None]


class CheckValue(msgspec.Struct, frozen=True):
    """The result of `members.check_key`: an error code, or None if the key may sign."""

    code: str | None


class BlocksValue(msgspec.Struct, frozen=True):
    """The result of `members.blocks`: a `client.linking.blocks.Extent` for each patient."""

    extents: list[Annotated[int, msgspec.Meta(ge=0, le=2)]]


class FetchedCall(msgspec.Struct, frozen=True):
    """An encrypted call, and the id under which `members.answer` takes its response."""

    id: Hex16
    sealed: bytes


class CallsValue(msgspec.Struct, frozen=True):
    """The result of `members.calls`."""

    calls: list[FetchedCall]


async def blocks(rpc: RpcClient, reader: bytes, purpose: str, patients: Sequence[bytes]) -> dict[bytes, int]:
    """Ask a remote member's own RPC how far each patient has blocked one of its employees. Raises Refused `rpc.*`."""
    extents: list[int] = []
    for start in range(0, len(patients), ITEMS_PER_CALL_MAX):
        patient_ids = [patient.hex() for patient in patients[start : start + ITEMS_PER_CALL_MAX]]
        params = {"reader": reader.hex(), "purpose": purpose, "patients": patient_ids}
        extents += (await rpc.ask(BLOCKS, params, BlocksValue)).extents
    if len(extents) != len(patients):
        raise Refused("rpc.remote_error", f"{len(extents)} answers arrived for {len(patients)} patients")
    return dict(zip(patients, extents, strict=True))
