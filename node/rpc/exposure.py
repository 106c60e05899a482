"""The RPC method that finds the patients with a compartment whose whole secret an institution held."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec

from consilium.client.rpc.exposure import ExposedPage
from consilium.client.rpc.values import Hex16, Hex32
from consilium.ledger import codec
from consilium.node.rpc.dispatch import Context, Method


class ExposedParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `keys.exposed`."""

    institution: Hex16
    until_ms: Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
    after: Hex32 | None = None


async def exposed(context: Context, params: ExposedParams) -> Any:
    patients, next_cursor = await context.api.exposed_patients(
        bytes(params.institution), params.until_ms, bytes(params.after or b"")
    )
    return ExposedPage(
        [Hex16(patient) for patient in patients], None if next_cursor is None else Hex32(next_cursor)
    )


EXPOSED: Final = Method(
    "keys.exposed",
    "List the patients with a compartment whose whole secret an institution held, one part of the state at a time.",
    ExposedParams,
    exposed,
    privileged=True,
)
"""A row of `methods.METHODS`."""
