"""The RPC methods for emergency access."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.rpc import emergency as values
from consilium.client.rpc.values import (
    Hex16,
    Hex32,
    Hex64,
)
from consilium.contracts.access.emergency import Reason
from consilium.ledger import codec
from consilium.node.custody.emergency.api import Signer
from consilium.node.custody.emergency.summaries import SUMMARY_BYTES_MAX
from consilium.node.rpc.dispatch import (
    Context,
    Empty,
    Method,
)

PERSONS: Final = 2


class DepositParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `summary.deposit`."""

    patient: Hex16
    envelope: Annotated[bytes, msgspec.Meta(max_length=SUMMARY_BYTES_MAX)]


class OpenParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `summary.open`."""

    patient: Hex16
    reason: Reason
    opened_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    persons: Annotated[list[values.SignerValue], msgspec.Meta(min_length=PERSONS, max_length=PERSONS)]


async def alarms(context: Context, _: Empty) -> Any:
    current_alarms = await context.api.desk.alarms()
    return values.AlarmsValue(
        time_ms=current_alarms.time_ms,
        institutions=[
            values.OwedValue(
                institution=Hex16(backlog.institution),
                open=backlog.open,
                overdue=[
                    values.OverdueValue(Hex16(review.glass), review.due_ms) for review in backlog.overdue
                ],
                uncounted=backlog.uncounted,
                told=backlog.reported,
                late=backlog.late,
            )
            for backlog in current_alarms.institutions
        ],
        unreported=current_alarms.unreported,
        is_overdue=current_alarms.is_overdue,
        is_damaged=current_alarms.is_damaged,
    )


async def deposit(context: Context, params: DepositParams) -> Any:
    await context.api.desk.deposit_summary(bytes(params.patient), params.envelope)
    return {}


async def open_(context: Context, params: OpenParams) -> Any:
    signers = [
        Signer(bytes(person.identity), bytes(person.credential), bytes(person.key), bytes(person.signature))
        for person in params.persons
    ]
    released_summary = await context.api.desk.open_summary(
        bytes(params.patient), params.reason, params.opened_ms, signers
    )
    return values.OpenedValue(
        released_summary.envelope,
        codec.encode(released_summary.entry),
        Hex32(released_summary.institution_key),
        Hex64(released_summary.signature),
    )


ROWS: Final = (
    Method(
        "emergency.alarms", "List overdue reviews and unreported offline emergency accesses.", Empty, alarms
    ),
    Method("summary.deposit", "Store an encrypted emergency summary.", DepositParams, deposit),
    Method(
        "summary.open",
        "Log and release an emergency summary while no quorum is reachable.",
        OpenParams,
        open_,
        privileged=True,
    ),
)
"""Rows of `methods.METHODS`."""
