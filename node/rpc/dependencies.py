"""The RPC method `custody.dependencies`, which shows what depends on a member before it leaves or is removed."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from consilium.client.rpc.dependencies import DependenciesResult
from consilium.client.rpc.values import Hex16
from consilium.node.rpc.dispatch import Context, Method


class DependenciesParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `custody.dependencies`."""

    institution: Hex16


async def dependencies(context: Context, params: DependenciesParams) -> Any:
    return DependenciesResult(await context.api.dependencies(bytes(params.institution)))


DEPENDENCIES: Final = Method(
    "custody.dependencies",
    "Count the compartments and envelopes that depend on an institution.",
    DependenciesParams,
    dependencies,
    privileged=True,
    waits=True,
)
