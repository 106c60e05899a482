"""RPC types and the call for looking up the display names of an institution's staff."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.institutions import ask_institution
from consilium.client.rpc.staff_names import PRACTITIONERS_MAX, SignedNames, StaffName, StaffNamesRequest
from consilium.client.rpc.values import Hex16, Hex32, Hex64

NAME_CHARS_MAX: Final = 64


class NameValue(msgspec.Struct, frozen=True):
    """A practitioner's id and display name."""

    practitioner: Hex16
    name: Annotated[str, msgspec.Meta(max_length=NAME_CHARS_MAX)]


class NamesValue(msgspec.Struct, frozen=True):
    """The result of `staff.names`."""

    institution: Hex16
    names: Annotated[list[NameValue], msgspec.Meta(max_length=PRACTITIONERS_MAX)]
    key: Hex32
    signature: Hex64


async def staff_names(
    rpc: RpcClient, institution: bytes, encryption_key: bytes, request: StaffNamesRequest
) -> SignedNames:
    """Request staff names from an institution through any node. The caller must verify the response's signature."""
    params = {
        "asker": request.asker.hex(),
        "key": request.key.hex(),
        "patients": [patient.hex() for patient in request.patients],
        "practitioners": [practitioner.hex() for practitioner in request.practitioners],
        "asked_ms": request.asked_ms,
        "signature": request.signature.hex(),
    }
    response = await ask_institution(rpc, institution, encryption_key, "staff.names", params, NamesValue)
    return SignedNames(
        bytes(response.institution),
        tuple(StaffName(bytes(staff_name.practitioner), staff_name.name) for staff_name in response.names),
        bytes(response.key),
        bytes(response.signature),
    )
