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
    rpc: RpcClient, institution: bytes, encryption_key: bytes, asked: StaffNamesRequest
) -> SignedNames:
    """Request staff names from an institution through any node. The caller must verify the response's signature."""
    params = {
        "asker": asked.asker.hex(),
        "key": asked.key.hex(),
        "patients": [one.hex() for one in asked.patients],
        "practitioners": [one.hex() for one in asked.practitioners],
        "asked_ms": asked.asked_ms,
        "signature": asked.signature.hex(),
    }
    found = await ask_institution(rpc, institution, encryption_key, "staff.names", params, NamesValue)
    return SignedNames(
        bytes(found.institution),
        tuple(StaffName(bytes(one.practitioner), one.name) for one in found.names),
        bytes(found.key),
        bytes(found.signature),
    )
