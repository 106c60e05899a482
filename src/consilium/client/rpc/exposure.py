"""List the patients whose compartments are exposed to an institution (`contracts.records.exposure`)."""

from __future__ import annotations

from collections.abc import AsyncIterator

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.values import Hex16, Hex32


class ExposedPage(msgspec.Struct, frozen=True):
    """The result of `keys.exposed`: the patients found in one part of the state, and where the next part begins."""

    patients: list[Hex16]
    next: Hex32 | None


async def exposed_patients(rpc: RpcClient, institution: bytes, until_ms: int) -> AsyncIterator[list[bytes]]:
    """Yield, in pages, the patients with an exposed epoch that began by `until_ms`. It needs the node's token."""
    after: str | None = None
    while True:
        params = {"institution": institution.hex(), "until_ms": until_ms, "after": after}
        page = await rpc.ask("keys.exposed", params, ExposedPage, privileged=True)
        yield [bytes(patient) for patient in page.patients]
        if page.next is None:
            return
        after = page.next.hex()
