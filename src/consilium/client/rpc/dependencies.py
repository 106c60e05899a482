"""The RPC method `custody.dependencies`, which counts the epochs, patients and envelopes that depend on a custodian."""

from __future__ import annotations

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.runtime.retry import Retry


class Dependencies(msgspec.Struct, frozen=True):
    """Counts of the epochs, patients and envelopes that depend on an institution as their custodian.

    Attributes:
        epochs: The compartment epochs of which it holds a key share.
        patients: The patients of those epochs.
        unreadable_epochs: The epochs with records that too few other custodians could decrypt without it.
        unreadable_patients: The patients of the unreadable epochs.
        envelopes: The envelopes on the answering node that their current custodians have yet to fetch. It is None
            unless the node belongs to the institution and `epochs` is 0.
    """

    epochs: int
    patients: int
    unreadable_epochs: int
    unreadable_patients: int
    envelopes: int | None


class DependenciesResult(msgspec.Struct, frozen=True):
    """The counts, or None while the node is still scanning."""

    dependencies: Dependencies | None


async def dependencies(rpc: RpcClient, institution: bytes, within_s: float) -> Dependencies | None:
    """Count what depends on an institution, or return None if that takes too long. It needs the node's token."""
    params = {"institution": institution.hex()}
    final_response = await Retry(within_s=within_s).poll(
        lambda: rpc.ask("custody.dependencies", params, DependenciesResult, privileged=True),
        lambda response: response.dependencies is not None,
    )
    return final_response.dependencies
