"""The RPC methods for the names and roles of the institution's staff."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.rpc.staff import NamesValue, NameValue
from consilium.client.rpc.staff_names import PATIENTS_MAX, PRACTITIONERS_MAX, StaffNamesRequest
from consilium.client.rpc.values import Hex16, Hex32, Hex64
from consilium.contracts.kernel.purposes import Purpose
from consilium.ledger import codec
from consilium.node.rpc.dispatch import Context, Empty, Method
from consilium.node.services.staff_access.custodian import METHOD, Readable


class NamesParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `staff.names`."""

    asker: Hex16
    key: Hex32
    patients: Annotated[list[Hex16], msgspec.Meta(min_length=1, max_length=PATIENTS_MAX)]
    practitioners: Annotated[list[Hex16], msgspec.Meta(min_length=1, max_length=PRACTITIONERS_MAX)]
    asked_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    signature: Hex64


class AccessParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `staff.access`."""

    practitioner: Hex16
    key: Hex32
    purpose: Purpose


async def access(context: Context, params: AccessParams) -> Any:
    staff_access = await context.api.staff_access(bytes(params.practitioner), bytes(params.key))
    return Readable.of(staff_access.for_purpose(params.purpose))


async def unassigned(context: Context, _: Empty) -> Any:
    return {"staff": await context.api.unassigned_staff()}


async def programmes(context: Context, _: Empty) -> Any:
    return [programme.hex() for programme in context.api.part2_programmes]


async def names(context: Context, params: NamesParams) -> Any:
    request = StaffNamesRequest(
        asker=bytes(params.asker),
        key=bytes(params.key),
        patients=tuple(bytes(patient) for patient in params.patients),
        practitioners=tuple(bytes(practitioner) for practitioner in params.practitioners),
        asked_ms=params.asked_ms,
        signature=bytes(params.signature),
    )
    signed_names = await context.api.staff_names(request)
    return NamesValue(
        Hex16(signed_names.institution),
        [NameValue(Hex16(staff_name.practitioner), staff_name.name) for staff_name in signed_names.names],
        Hex32(signed_names.key),
        Hex64(signed_names.signature),
    )


NAMES: Final = Method(
    "staff.names",
    "Return staff names to patients whose records those staff accessed.",
    NamesParams,
    names,
)
ROWS: Final = (
    NAMES,
    Method(METHOD, "Tell a custodian which records a staff member's key may read.", AccessParams, access),
    Method("staff.programmes", "List the Part 2 programmes that the member has declared.", Empty, programmes),
    Method(
        "staff.unassigned",
        "List the staff logins that never had a role or a licence.",
        Empty,
        unassigned,
        privileged=True,
    ),
)
"""Rows of `methods.METHODS`."""
